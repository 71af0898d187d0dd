"""Injects faults into a fleet in one durability mode, and checks every client operation for linearizability.

    python3 -m tests.lab durability --durability sync [--when-degraded continue] [--scenario NAME] [--jobs N]

The machines and most scenarios are those of the suite `chaos`. The exit status is 1 if a trial fails, which is the
expected result with `--durability async`. KEEP=1 keeps the logs and histories of failed trials, and KEEP=all those
of every trial.
"""

import argparse
import contextlib
import json
import math
import os
import random
import shutil
import sys
import time
import traceback
from typing import Any

from tests.lab.cases import in_children
from tests.lab.chaos import (
    resources,  # noqa: F401  (this and the next three imports register scenarios)
    scenarios,  # noqa: F401
    slowness,  # noqa: F401
    sync_scenarios,  # noqa: F401
    sync_verdict,
)
from tests.lab.chaos.fleets import PACE_MS, Watcher
from tests.lab.chaos.linearizability import Operation, check
from tests.lab.chaos.masters import reigns as master_periods
from tests.lab.chaos.sync_fleet import SyncFleet
from tests.lab.chaos.sync_verdict import Figures, Trial
from tests.lab.chaos.world import SCENARIOS, World
from tests.lab.machines import Lab
from tests.lab.network import enter_namespaces, may_enter_namespaces
from tests.lab.programs import build_vedette
from tests.lab.resp import wait_for

CALM_S = 1
SKIP_FAILURES = ["CI leaves out no scenario"] if os.environ.get("CI") else []


def read_final_state(fleet: SyncFleet) -> tuple[dict[str, Any], bool]:
    """The master's data, and whether both replicas came to hold the same."""
    copies: list[dict[str, Any] | None] = []

    def copies_agree() -> bool:
        copies[:] = [fleet.contents(machine) for machine in [fleet.master(), *fleet.replicas()]]
        return copies[0] is not None and copies.count(copies[0]) == len(copies)

    with contextlib.suppress(TimeoutError):
        wait_for("the replicas hold the master's data", copies_agree, 15)
    if copies[0] is None:
        raise RuntimeError("the master does not serve the final read")
    return copies[0], copies.count(copies[0]) == len(copies)


def await_client_write(fleet: SyncFleet) -> None:
    """A history without writes would pass every check, so the clients must make progress before and after the fault."""
    counts = set()

    def counter_has_grown() -> bool:
        counts.add(fleet.read_counter())
        return len(counts - {None}) > 2

    wait_for("the clients write", counter_has_grown, 60)


def exercise(trial: Trial, fleet: SyncFleet, watcher: Watcher, pace_ms: int) -> Figures:
    fleet.start()
    watcher.samples.clear()
    world = World(fleet, watcher)
    fleet.start_clients(pace_ms=pace_ms)
    await_client_write(fleet)
    time.sleep(CALM_S)
    scenario = SCENARIOS[trial.scenario]
    scenario.act(world)
    healed = time.monotonic()
    fleet.await_protection()
    await_client_write(fleet)
    time.sleep(CALM_S)
    history = [Operation(**record) for record in fleet.end_clients()]
    final, copies_agree = read_final_state(fleet)
    with open(os.path.join(fleet.lab.dir, "seen.json"), "w") as file:
        json.dump({"final": final, "faults": world.faults, "events": watcher.events}, file)

    failures = sync_verdict.availability_failures(trial, history, fleet.observed)
    if not trial.is_outside_guarantee() and check(history, final):
        failures.append("not linearizable")
    if not copies_agree:
        failures.append("a replica differs from the master")
    if not sync_verdict.count_writes(history, healed, math.inf):
        failures.append("no write after the fault")
    failovers = len(master_periods(watcher.samples)[1:])
    if failovers < scenario.least:
        failures.append("a failover is missing")
    return {
        **sync_verdict.measure(history, final),
        **vars(fleet.observed),
        "failovers": failovers,
        "extra_failovers": max(0, failovers - scenario.most),
        "failures": failures,
    }


def run_here(trial: Trial, pace_ms: int, seed: int) -> Figures:
    has_namespaces, row = may_enter_namespaces(), SCENARIOS[trial.scenario]
    if row.cables and not has_namespaces:
        return {"skipped": "it needs network namespaces", "failures": SKIP_FAILURES}
    if row.needs and not (shutil.which(row.needs) or os.access(row.needs, os.W_OK)):
        return {"skipped": f"it needs {row.needs}", "failures": SKIP_FAILURES}
    if has_namespaces:
        enter_namespaces()
    lab = Lab(has_namespaces)
    # After the lab has drawn its addresses, which must differ between runs on one machine.
    random.seed(f"{seed} {trial.scenario}")
    figures: Figures = {"failures": ["interrupted"]}
    try:
        fleet = SyncFleet(lab, trial.durability, trial.when_degraded)
        watcher = Watcher(fleet)
        watcher.start()
        try:
            figures = exercise(trial, fleet, watcher, pace_ms)
        finally:
            watcher.stop()
    except (OSError, RuntimeError) as error:
        traceback.print_exc()
        figures = {"failures": [f"{type(error).__name__}: {error}"]}
    finally:
        keep = os.environ.get("KEEP", "")
        lab.close(keep == "all" or bool(keep and figures["failures"]))
    return figures


def load(path: str | None) -> dict[Trial, Figures]:
    if not path or not os.path.exists(path):
        return {}
    with open(path) as file:
        return {Trial(*trial): figures for trial, figures in json.load(file)}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--durability", choices=("async", "sync", "sync-disk"), default="sync")
    parser.add_argument("--when-degraded", choices=("refuse", "continue"), default="refuse")
    parser.add_argument("--scenario", choices=SCENARIOS, action="append", metavar="NAME", help=", ".join(SCENARIOS))
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="number of trials that run at the same time")
    parser.add_argument("--pace", type=int, default=PACE_MS, metavar="MS", help="mean time between the requests of a connection")
    parser.add_argument("--seed", type=int, default=1, help="draws the moments, machines and torn bytes of the faults (default: 1)")
    parser.add_argument("--add", metavar="FILE", help="merge the results into this JSON file after every trial")
    parser.add_argument("--resume", action="store_true", help="skip the trials that are in the file of --add")
    parser.add_argument("--list", action="store_true", help="print the names of the scenarios and exit")
    options = parser.parse_args()
    if options.jobs < 1 or options.pace < 1:
        parser.error("--jobs and --pace must be at least 1")
    if options.resume and not options.add:
        parser.error("--resume needs --add FILE")
    if options.durability == "async" and options.when_degraded == "continue":
        parser.error("--when-degraded needs --durability sync or sync-disk")
    return options


def main() -> None:
    options = parse_options()
    if options.list:
        print(*SCENARIOS, sep="\n")
        return
    build_vedette()
    trials = [Trial(name, options.durability, options.when_degraded) for name in options.scenario or SCENARIOS]
    results = load(options.add)
    remaining = [trial for trial in trials if not (options.resume and trial in results)]
    for trial, figures, _ in in_children(lambda trial: run_here(trial, options.pace, options.seed), remaining, options.jobs):
        results[trial] = figures or {"failures": ["the trial's process ended without a result"]}
        print(sync_verdict.line(trial, results[trial]), flush=True)
        if options.add:
            with open(options.add, "w") as file:
                json.dump(list(results.items()), file)
    print("\n" + sync_verdict.tables(results))
    sys.exit(1 if any(results[trial]["failures"] for trial in trials) else 0)
