"""A fleet under fault as scenarios see it, and the table that they enter themselves into. Judges nothing."""

import time
from collections import namedtuple

from tests.lab.chaos.fleets import DOWN_AFTER_MS

# The bounds of stock masters, as documented. One that is back is demoted "some tenths of a second" later (README.md);
# one that is cut off with clients stops down-after + 5 s later (docs/stock-servers.md#min-replicas-to-write).
DEMOTED_WITHIN_S = 1
SILENT_WITHIN_S = DOWN_AFTER_MS / 1000 + 5

# act: `(world) -> None`. least, most: how many failovers are right. settled_s: how long after it everybody agrees at the
# latest. cables: whether it needs some that can be cut. told: for the table. needs: a folder or program.
# master_fault: whether the master's process, disk or network link fails. If not, client errors are compared with Redis Sentinel's.
Scenario = namedtuple("Scenario", "act least most settled_s cables told needs master_fault")
SCENARIOS = {}


def scenario(name, told, failovers, cables=False, needs=None, settled_s=5, *, master_fault):
    """`failovers`: their right number, or the least and the most."""
    least, most = failovers if isinstance(failovers, tuple) else (failovers, failovers)

    def keep(act):
        SCENARIOS[name] = Scenario(act, least, most, settled_s, cables, told, needs, master_fault)
        return act

    return keep


class World:
    """A fleet and its watcher, when the faults came, when the clock of a master was set forward, `loose`: (since,
    seconds) in which a stock master may acknowledge what will be lost, and `emptied`: the same of servers by name."""

    def __init__(self, fleet, watcher):
        self.fleet, self.lab, self.watcher = fleet, fleet.lab, watcher
        self.faults, self.forward, self.loose, self.emptied = [], [], [], []
        # Set by scenarios whose failover must finish while the fault lasts, not merely after it is removed.
        self.failover_deadline = None

    def expected_failovers(self, least, most):
        """The `expected` argument of `judge` for one scenario."""
        late = [] if self.failover_deadline is None else [(self.failover_deadline, 0, most)]
        return [(0, least, most)] + late

    def fault(self, loose_s=DEMOTED_WITHIN_S):
        self.faults.append(time.monotonic())
        self.turn(loose_s)

    def turn(self, loose_s=DEMOTED_WITHIN_S):
        """Somebody is about to be back, or gone once more in the course of one fault."""
        self.loose.append((time.monotonic(), loose_s))

    def start(self, machine):
        self.turn()
        self.fleet.start_data(machine)

    def start_empty(self, machine):
        """It does not know that it was supervised, and is an empty Redis until the sentinels find it."""
        machine.empty()
        self.emptied.append(("%s:%d" % self.fleet.address(machine), time.monotonic(), DEMOTED_WITHIN_S))
        self.start(machine)

    def heal(self):
        self.turn()
        self.lab.heal()

    def seen(self):
        """What was judged besides the histories, to be kept with them."""
        return [self.watcher.samples, self.watcher.events, self.watcher.received, self.faults, self.loose, self.emptied]

    def others(self, *machines):
        """Everybody else, clients too."""
        return [machine for machine in self.lab.machines.values() if machine not in machines]
