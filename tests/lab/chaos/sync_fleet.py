"""A fleet of bundled servers in one durability mode, with the clients of sync_client.py."""

from dataclasses import dataclass, field
from typing import Any

from tests.lab.chaos.fleets import PACE_MS, ChaosFleet
from tests.lab.chaos.sync_client import KEYS
from tests.lab.fleet import PASSWORD
from tests.lab.machines import Lab, Machine
from tests.lab.programs import python
from tests.lab.resp import Connection, ReplyError, ask, wait_for


@dataclass
class Observations:
    """What the scenarios record for the verdict."""

    # Periods in which the master had no replica.
    without_replicas: list[tuple[float, float]] = field(default_factory=list)
    # Periods in which the group must acknowledge writes under either policy.
    writable: list[tuple[float, float]] = field(default_factory=list)
    power_cuts: int = 0
    dropped_bytes: int = 0
    torn_files: int = 0
    interrupted_rewrites: int = 0


class SyncFleet(ChaosFleet):
    def __init__(self, lab: Lab, durability: str, when_degraded: str) -> None:
        settings = {} if durability == "async" else {"when-degraded": when_degraded}
        super().__init__(lab, "vedette", settings, [] if durability == "async" else ["require-supervision yes"])
        self.durability = durability
        self.observed = Observations()

    def start(self) -> None:
        super().start()
        self.await_protection()

    def await_protection(self) -> None:
        wait_for(f"both replicas follow a master in mode {self.durability}", self.is_protected, 60)

    def is_protected(self) -> bool:
        return self.converged() and (self.durability == "async" or self.commits_synchronously(self.master()))

    def replicas(self) -> list[Machine]:
        master = self.master()
        return [machine for machine in self.data if machine is not master]

    def start_clients(self, round_name: str = "0", pace_ms: int = PACE_MS) -> None:
        lists = [",".join("{}:{}".format(*self.address(machine)) for machine in group) for group in (self.sentinels, self.data)]
        for machine in self.clients:
            machine.spawn(machine.name, [*python("tests.lab.chaos.sync_client"), machine.name, str(pace_ms), self.history(machine), *lists])

    def read_counter(self) -> str | None:
        count: str | None = ask(self.address(self.master()), "GET", KEYS["counter"][0], timeout=2, password=PASSWORD)
        return count

    def contents(self, machine: Machine) -> dict[str, Any] | None:
        """The value of every key of the workload, or None if the server does not answer."""
        try:
            connection = Connection(self.address(machine), 10, PASSWORD)
        except (OSError, ReplyError):
            return None
        try:
            values = {key: connection.call("GET", key) for kind in ("register", "counter", "lock") for key in KEYS[kind]}
            values |= {key: connection.call("LRANGE", key, 0, -1) for key in KEYS["list"]}
            return values | {key: [connection.call("LRANGE", f"{key}:{half}", 0, -1) for half in "ab"] for key in KEYS["pair"]}
        except (OSError, ReplyError):
            return None
        finally:
            connection.close()
