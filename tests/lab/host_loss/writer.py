"""The application that writes throughout a case."""

import contextlib
import itertools
import threading
import time
from typing import Self

from tests.lab.fleet import READY_WITHIN_S, Address
from tests.lab.host_loss.fleet import TAGS, HostLossFleet
from tests.lab.resp import ReplyError, wait_for

PACE_S = 0.05
TIMEOUT_S = 2


class Writer:
    """Adds numbers to a set until its `with` block ends. After an error, it asks a sentinel for the master again."""

    def __init__(self, fleet: HostLossFleet) -> None:
        self._fleet, self._key = fleet, f"{{{TAGS[fleet.group]}}}writes"
        self._numbers, self._is_done = itertools.count(), threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.confirmed: list[int] = []
        self.master: Address | None = None

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_done.set()
        self._thread.join()

    def await_writes(self) -> None:
        before = len(self.confirmed)
        wait_for("writes are confirmed", lambda: len(self.confirmed) > before + 5, READY_WITHIN_S)

    def count_lost(self) -> int:
        confirmed = set(map(str, self.confirmed))
        with contextlib.closing(self._fleet.connect(self.master, READY_WITHIN_S)) as connection:
            return len(confirmed - set(connection.call("SMEMBERS", self._key)))

    def _run(self) -> None:
        for sentinel in itertools.cycle(self._fleet.replica_hosts):
            if self._is_done.wait(PACE_S):
                return
            if named := self._fleet.ask_sentinel(sentinel, "GET-MASTER-ADDR-BY-NAME", self._fleet.group):
                with contextlib.suppress(OSError, ReplyError):
                    self._write_to((named[0], int(named[1])))

    def _write_to(self, master: Address) -> None:
        with contextlib.closing(self._fleet.connect(master, TIMEOUT_S)) as connection:
            while not self._is_done.is_set():
                number = next(self._numbers)
                connection.call("SADD", self._key, number)
                if self._fleet.durability == "async" and connection.call("WAIT", 1, 1000) < 1:
                    return
                self.master = master
                self.confirmed.append(number)
                time.sleep(PACE_S)
