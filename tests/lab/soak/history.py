"""The client that appends to a list throughout the run, and records each operation for tests/lab/chaos/linearizability.py.

It writes on several routes at once. Each step has a list of its own, so that the histories and the data stay small.
"""

import contextlib
import enum
import itertools
import math
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from tests.lab.chaos import linearizability
from tests.lab.chaos.linearizability import OK, REFUSED, UNKNOWN, Operation
from tests.lab.hosts import wait_until
from tests.lab.resp import Connection, ReplyError
from tests.lab.soak.deployment import Site
from tests.lab.soak.model import GROUP, HOST_PROXY_PORT, SENTINEL_PORT

PACE_S = 0.1
# New connections find a login or a certificate that has stopped working.
OPERATIONS_PER_CONNECTION = 30
WAIT_MS = 1000
SENTINEL_TIMEOUT_S, REPLY_TIMEOUT_S = 1, 3
# `appendfsync everysec` can be 2 s behind, and a busy machine can stall for as long.
UNSYNCED_S = 4
SENTINELS = "sentinels"


class AtRisk(enum.Enum):
    """The acknowledged writes that a step may lose, as the forecast names them."""

    NONE = "none"
    UNCONFIRMED = "unconfirmed"
    # Every host returns with its disk, so this is only what had not been synced.
    CONFIRMED = "confirmed"


@dataclass
class Record:
    operation: Operation
    is_confirmed: bool = False


@dataclass
class Period:
    """The operations on one list."""

    key: str
    records: list[Record] = field(default_factory=list)

    def unanswered(self) -> set[str]:
        return {it.operation.argument for it in self.records if it.operation.outcome == UNKNOWN and it.operation.argument}

    def violations(self, final: list[str], at_risk: AtRisk, fault_at: float) -> dict[str, int]:
        def is_at_risk(record: Record) -> bool:
            was_unsynced = at_risk is AtRisk.CONFIRMED and record.operation.invoked < fault_at < record.operation.returned + UNSYNCED_S
            return was_unsynced or (at_risk is not AtRisk.NONE and not record.is_confirmed)

        history = [replace(it.operation, outcome=UNKNOWN) if it.operation.outcome == OK and is_at_risk(it) else it.operation for it in self.records]
        found = linearizability.check(history, {self.key: final}).get(self.key, {})
        if any(found.values()):
            print("\n".join(map(str, [f"at risk: {at_risk.value}; fault at {fault_at}; final list: {final}", *self.records])))
        return {kind: count for kind, count in found.items() if count}


def through_sentinels(site: Site) -> Connection:
    for host in random.sample(site.hosts, len(site.hosts)):
        with contextlib.suppress(OSError), contextlib.closing(site.connect(host.address, SENTINEL_PORT, SENTINEL_TIMEOUT_S)) as sentinel:
            if master := sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP):
                break
    else:
        raise ConnectionError("no sentinel names a master")
    connection = site.connect(master[0], int(master[1]), REPLY_TIMEOUT_S)
    with contextlib.ExitStack() as unless_master:
        unless_master.callback(connection.close)
        if connection.call("ROLE")[0] != "master":
            raise ConnectionError("the server is not the master")
        unless_master.pop_all()
    return connection


def through_host_proxy(site: Site) -> Connection:
    return site.connect(random.choice(site.hosts).address, HOST_PROXY_PORT, REPLY_TIMEOUT_S)


class Client:
    def __init__(self, site: Site, is_synchronous: bool, routes: dict[str, Callable[[Site], Connection]]) -> None:
        self._site, self._is_synchronous = site, is_synchronous
        self._numbers = itertools.count(1)
        self.period = Period("list:0")
        # For each route, the period that it is working on, and when its last write began that reached a replica.
        self._working_on = dict.fromkeys(routes, self.period)
        self._replicated_at = dict.fromkeys(routes, -math.inf)
        self.refused_logins: list[str] = []
        for name, connect in routes.items():
            threading.Thread(target=self._work, args=(name, connect), daemon=True).start()

    def _work(self, route: str, connect: Callable[[Site], Connection]) -> None:
        values = (f"{route}-{number}" for number in itertools.count())
        while True:
            self._working_on[route], logins = self.period, self._site.logins
            try:
                with contextlib.closing(connect(self._site)) as connection:
                    for _ in range(OPERATIONS_PER_CONNECTION):
                        self._operate(route, connection, next(values))
                        time.sleep(PACE_S)
                        if logins != self._site.logins:
                            break
            except (OSError, ReplyError) as error:
                if any(text in str(error) for text in ("WRONGPASS", "NOAUTH", "NOPERM", "CERTIFICATE_VERIFY_FAILED")):
                    self.refused_logins.append(f"{time.strftime('%T')} {route}: {error}")
                time.sleep(2 * PACE_S)

    def _operate(self, route: str, connection: Connection, value: str) -> None:
        period = self._working_on[route] = self.period
        # Only a synchronous group promises linearizable reads.
        is_read = self._is_synchronous and random.random() < 0.3
        operation = Operation(period.key, "length" if is_read else "push", None if is_read else value, invoked=time.monotonic())
        record = Record(operation)
        period.records.append(record)
        try:
            operation.result = connection.call("LLEN", period.key) if is_read else connection.call("RPUSH", period.key, value)
        except ReplyError as error:
            operation.outcome, operation.result = REFUSED, str(error)
            raise
        operation.outcome, operation.returned = OK, time.monotonic()
        quorum = len(self._site.hosts) // 2
        replicas = quorum if self._is_synchronous else connection.call("WAIT", quorum, WAIT_MS)
        record.is_confirmed = replicas >= quorum
        # With two of four hosts lost, the group works although too few replicas are left for this client's WAIT.
        if replicas and not is_read:
            self._replicated_at[route] = operation.invoked

    def wait_for_writes(self, *routes: str) -> None:
        """Waits until these routes, or all, have each made a new write that reached a replica."""
        since, names = time.monotonic(), routes or tuple(self._replicated_at)
        wait_until(f"writes go on through {', '.join(names)}", lambda: all(self._replicated_at[name] > since for name in names))

    def next_period(self) -> Period:
        """Turns to a new list, and returns the earlier period once its last operation has ended."""
        ended, self.period = self.period, Period(f"list:{next(self._numbers)}")
        wait_until(f"the client has left {ended.key}", lambda: all(period is not ended for period in self._working_on.values()))
        return ended
