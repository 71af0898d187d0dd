"""The archive's gaps that an incident or an overloaded machine may leave.

A gap is a warning for 5 minutes, and no remedy ends that. The steps go on meanwhile, and the end of the run waits for the last one.
"""

import math
import os
import re
import time
from datetime import datetime

PERIOD = re.compile(r"cannot restore the period from (\S+Z) to (\S+Z)")
WARNING_S = 300
# A gap begins at the last stored moment, and ends when the next snapshot is stored.
MARGIN_S = 10
# A stock master that does not answer for a second leaves a gap. Without enough CPU time, the TLS handshakes after a switchover take that long.
STALL_S = 3


def is_overloaded() -> bool:
    return os.getloadavg()[0] > 2 * len(os.sched_getaffinity(0))


class Gaps:
    def __init__(self) -> None:
        self._incidents: list[tuple[float, float]] = []
        self._allows_stalls = False
        self.stalls: set[tuple[float, float]] = set()

    def allow_stalls(self) -> None:
        self._allows_stalls = True

    def allow_from_now(self) -> None:
        self._incidents.append((time.time(), math.inf))

    def end_step(self) -> None:
        self._incidents = [(start, min(end, time.time())) for start, end in self._incidents]

    def forbid_all(self) -> None:
        self._incidents.clear()
        self._allows_stalls = False

    def explain(self, text: str) -> bool:
        """Whether this evidence or alert is about a gap that began during such an incident, or is from a stall."""
        if not (period := PERIOD.search(text)):
            return False
        first, last = (datetime.fromisoformat(moment).timestamp() for moment in period.groups())
        if any(start - MARGIN_S <= first <= end and last <= end + MARGIN_S for start, end in self._incidents):
            return True
        if self._allows_stalls and last - first <= STALL_S and is_overloaded():
            self.stalls.add((first, last))
        return self._allows_stalls and (first, last) in self.stalls
