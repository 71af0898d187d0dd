"""Checks that no routine step weakens a guarantee.

Each case takes one fleet through its steps, in an order that the seed draws, while an application writes and users change.
After each step, the power of all hosts is cut, and the master's zone is cut off. No confirmed write may be missing, and every
server must accept exactly the expected logins. Needs network namespaces and a C compiler. KEEP=1 keeps the logs of the cases that fail.
"""

import contextlib
import random
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.lab.cases import (
    Result,
    in_lab,
    lab_option_parser,
    prepare_labs,
    run_cases,
    select,
)
from tests.lab.chaos import routine_steps as steps
from tests.lab.chaos.routine_fleet import DEADLINE_S, STOCK, RoutineFleet, Writer
from tests.lab.machines import Lab
from tests.lab.resp import ask, wait_for

Step = Callable[[RoutineFleet], None]
# `appendfsync everysec` may lose the last second, and a busy disk can delay its fsync.
UNSYNCED_S = 3
# Longer than any down-after here.
REFUSAL_WATCHED_S = 8


@dataclass
class Case:
    start: Callable[[Lab], RoutineFleet]
    # In this order.
    first: tuple[Step, ...]
    # Sequences that the seed interleaves.
    drawn: tuple[tuple[Step, ...], ...] = ()

    def steps(self, rng: random.Random) -> list[Step]:
        turns = [iterator for sequence in self.drawn for iterator in [iter(sequence)] * len(sequence)]
        rng.shuffle(turns)
        return [*self.first, *map(next, turns)]


RESIZE = (steps.add_server, steps.remove_server)
CASES = {
    # The fourth server comes first, because the application stops calling WAIT once the group is synchronous.
    "installed": Case(
        steps.installed_by_last_release, (steps.upgrade, steps.add_server), ((steps.remove_server,), (steps.apply_config,), (steps.restore,))),
    "stock": Case(steps.under_redis_sentinel, (steps.import_sentinels,), (RESIZE,)),
    "migrated": Case(
        steps.under_redis_sentinel, (steps.import_sentinels, steps.migrate, steps.confirm_migration), (RESIZE, (steps.restore,))),
    "migrated-snapshots": Case(
        partial(steps.under_redis_sentinel, has_aof=False), (steps.import_sentinels, steps.migrate_and_confirm), ((steps.restore,),)),
    "imported": Case(steps.as_redis_cluster, (steps.import_cluster,), ((steps.restore,),)),
    "imported-snapshots": Case(partial(steps.as_redis_cluster, has_aof=False), (steps.import_cluster,)),
}


def cut_power(fleet: RoutineFleet) -> None:
    time.sleep(UNSYNCED_S)
    for machine in fleet.zone_of:
        machine.signal(signal.SIGSTOP)
    for machine in fleet.zone_of:
        machine.power_off()
    if not fleet.has_aof:
        # As in Redis, the application's writes were on no disk before the next save point.
        fleet.confirmed.intersection_update(steps.SEEDED_KEYS)
    for host in fleet.hosts:
        fleet.start_sentinel(host)
    for server in fleet.servers:
        fleet.start_server(server)


def isolate_zone(fleet: RoutineFleet) -> None:
    with Writer(fleet) as writer:
        writer.await_writes()
        old = writer.master
        inside = [machine for machine, zone in fleet.zone_of.items() if zone == fleet.zone_of[old.machine]]
        fleet.lab.cut(inside, [machine for machine in fleet.zone_of if machine not in inside])
        others = [host for host in fleet.hosts if host not in inside]
        if old.program == STOCK and sum(server.machine in inside for server in fleet.servers) > 1:
            # The replica in its zone goes on confirming writes, so no other may be promoted.
            time.sleep(REFUSAL_WATCHED_S)
        else:
            wait_for("a master in another zone", lambda: old not in (fleet.masters(others) or [old]), DEADLINE_S)
            if old.program != STOCK and ask(old.address, "EXISTS", "{order}", password=fleet.password) is not None:
                raise RuntimeError(f"{old} answers a read after it was replaced")
        fleet.lab.heal()
        writer.await_writes()


def play(case: Case, seed: int, lab: Lab, result: Result) -> None:
    fleet = case.start(lab)
    for step in case.steps(random.Random(seed)):
        result.facts.append(step.__name__)
        fleet.change_users()
        # A restore discards the writes since its backup.
        with Writer(fleet) if step is not steps.restore else contextlib.nullcontext():
            step(fleet)
            fleet.await_healthy()
        # A stock master that restarts is outside the guarantees.
        has_stock = any(server.program == STOCK for server in fleet.servers)
        for fault in (isolate_zone,) if has_stock else (cut_power, isolate_zone):
            fault(fleet)
            fleet.await_healthy()
            result.failures += [f"after {step.__name__} and {fault.__name__}, {violation}" for violation in fleet.violations()]
            if result.failures:
                return
    result.facts.append(f"{len(fleet.confirmed)} confirmed writes, {len(fleet.logins)} logins, {len(fleet.revoked)} revoked")


def main() -> int:
    parser = lab_option_parser(__doc__)
    parser.add_argument("--seed", type=int, default=1, help="determines the order of the steps (default: 1)")
    # Debian's Redis 7.0 saves a user's rules in another order on each server.
    parser.set_defaults(peer=None)
    options = parser.parse_args()
    names = select(parser, options, CASES)
    prepare_labs(options.peer)
    return run_cases(names, options, lambda name: in_lab(partial(play, CASES[name], options.seed)))
