"""Clients that append unique values to lists, never repeat a write, and count what a fault cost them."""

import contextlib
import itertools
import socket
import threading
import time
from typing import NamedTuple, Self

from benches.failover.zone_fleet import (
    PATIENCE_S,
    PROXY_PORT,
    Machine,
    ZoneFleet,
    connect,
    require,
)
from tests.lab import resp

PACE_S, RETRY_S, WAIT_MS = 0.005, 0.02, 50
SERIAL_NUMBERS = itertools.count()


class Write(NamedTuple):
    value: str
    sent: float
    acknowledged: float


class Writer(threading.Thread):
    def __init__(self, fleet: ZoneFleet, host: Machine, port: int, tag: str) -> None:
        super().__init__(daemon=True)
        self.fleet, self.host, self.port = fleet, host, port
        self.key = f"{{{tag}}}:{next(SERIAL_NUMBERS)}"
        self.writes: list[Write] = []
        self.confirmed: set[str] = set()
        self.errors: list[str] = []
        self.stopping = threading.Event()
        self._connection: resp.Connection | None = None
        self.start()

    def run(self) -> None:
        while not self.stopping.wait(PACE_S):
            try:
                self._connection = connect(self.host, (self.host.ip, self.port), self.fleet.password, PATIENCE_S)
                with contextlib.closing(self._connection) as connection:
                    while not self.stopping.wait(PACE_S):
                        self._write(connection)
            except (OSError, resp.ReplyError) as error:
                if not self.stopping.is_set():
                    self.errors.append(str(error))
                self.stopping.wait(RETRY_S)

    def _write(self, connection: resp.Connection) -> None:
        value, sent = f"<{next(SERIAL_NUMBERS)}>", time.monotonic()
        connection.call("RPUSH", self.key, value)
        self.writes.append(Write(value, sent, time.monotonic()))
        quorum = self.fleet.sync_quorum
        if not self.fleet.is_stock or connection.call("WAIT", quorum, WAIT_MS) >= quorum:
            self.confirmed.add(value)

    def stop(self) -> None:
        self.stopping.set()
        if self._connection:
            with contextlib.suppress(OSError):
                self._connection.socket.shutdown(socket.SHUT_RDWR)
        self.join()


class Load:
    """One writer for each shard, on one host, until the `with` block ends."""

    def __init__(self, fleet: ZoneFleet, host: Machine, port: int = PROXY_PORT) -> None:
        self.fleet = fleet
        self.writers = [Writer(fleet, host, port, tag) for tag in fleet.tags]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for writer in self.writers:
            writer.stop()

    def await_writes(self, after_s: float) -> None:
        """Waits until every shard has acknowledged a write that is sent at least `after_s` from now."""
        since = time.monotonic() + after_s

        def find_problem() -> str | None:
            stalled = (writer for writer in self.writers if not writer.writes or writer.writes[-1].sent < since)
            return next((f"{w.key} takes no write on {w.host.name}; last errors: {w.errors[-2:]}" for w in stalled), None)

        self.fleet.await_no_problem(find_problem)

    def writes(self) -> list[Write]:
        return [write for writer in self.writers for write in writer.writes]

    def errors(self) -> list[str]:
        return [error for writer in self.writers for error in writer.errors]

    def is_confirmed(self, write: Write) -> bool:
        return any(write.value in writer.confirmed for writer in self.writers)

    def longest_pause_s(self, since: float) -> float:
        pairs = (pair for writer in self.writers for pair in itertools.pairwise(writer.writes))
        return max(after.acknowledged - before.acknowledged for before, after in pairs if after.acknowledged > since)

    def lost(self, host: Machine) -> list[Write]:
        """The acknowledged writes that a client of this host's proxy cannot read."""
        with contextlib.closing(connect(host, (host.ip, PROXY_PORT), self.fleet.password, PATIENCE_S)) as connection:
            stored = [value for writer in self.writers for value in connection.call("LRANGE", writer.key, 0, -1)]
        distinct = set(stored)
        require(len(distinct) == len(stored), f"{len(stored) - len(distinct)} writes were executed twice")
        return [write for write in self.writes() if write.value not in distinct]
