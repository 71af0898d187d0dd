"""What a step works with, and what it tells the checks."""

import enum
import math
import random
from dataclasses import dataclass, field

from tests.lab.hosts import Host
from tests.lab.soak.application import Application
from tests.lab.soak.bundled import Bundled
from tests.lab.soak.deployment import Site
from tests.lab.soak.history import AtRisk, Client
from tests.lab.soak.pager import Pager


class Paging(enum.Enum):
    NEVER = enum.auto()
    # The fault ends by itself, which may be before its alert is due.
    MAYBE = enum.auto()
    ALWAYS = enum.auto()


@dataclass
class Expected:
    """The defaults are those of planned work."""

    paging: Paging = Paging.NEVER
    at_risk: AtRisk = AtRisk.NONE
    fault_at: float = math.inf
    # Whether docs/proxy.md allows the application's proxy to close connections.
    may_close_connections: bool = False
    # The codes with which a master may refuse the workers' writes.
    refusals: tuple[str, ...] = ()


@dataclass
class Context:
    site: Site
    installation: Bundled
    application: Application
    client: Client
    pager: Pager
    # Whether the hosts have today's program.
    is_upgraded: bool
    chance: random.Random = field(default_factory=random.Random)
    expected: Expected = field(default_factory=Expected)

    def choose(self, role: str) -> Host:
        """The host of the master, of a replica or of the leader."""
        if role == "leader":
            return self.site.leader()
        master = self.site.master()
        return master if role == "master" else self.chance.choice(self.site.others(master))

    def any_host(self) -> Host:
        return self.chance.choice(self.site.hosts)
