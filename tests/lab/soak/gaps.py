"""The archive's gaps that an incident may leave.

A gap is a warning for 5 minutes, and no remedy ends that. The steps go on meanwhile, and the end of the run waits for the last one.
"""

import math
import re
import time
from datetime import datetime

PERIOD = re.compile(r"cannot restore the period from (\S+Z) to (\S+Z)")
WARNING_S = 300
# A gap begins at the last stored moment, and ends when the next snapshot is stored.
MARGIN_S = 10


class Gaps:
    def __init__(self) -> None:
        self._incidents: list[tuple[float, float]] = []

    def allow_from_now(self) -> None:
        self._incidents.append((time.time(), math.inf))

    def end_step(self) -> None:
        self._incidents = [(start, min(end, time.time())) for start, end in self._incidents]

    def forbid_all(self) -> None:
        self._incidents.clear()

    def explain(self, text: str) -> bool:
        """Whether this evidence or alert is about a gap that began during such an incident."""
        if not (period := PERIOD.search(text)):
            return False
        first, last = (datetime.fromisoformat(moment).timestamp() for moment in period.groups())
        return any(start - MARGIN_S <= first <= end and last <= end + MARGIN_S for start, end in self._incidents)
