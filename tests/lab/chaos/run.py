"""Breaks real fleets of three systems in the same ways and judges what their clients recorded.

    python3 -m tests.lab chaos [--only SYSTEM] [--scenario NAME] [--jobs N] [--add FILE [--resume]] [--peer redis8] [--csv FILE]

Every node is a network namespace with a cable of its own (iproute2, nftables; root, or user namespaces). Where
that is not allowed the nodes are addresses of loopback, and scenarios that cut cables are left out, which is said.
Nothing outside is contacted and nothing stays behind. The run ends with tables of the totals and of
the trials that lost a write or failed a check. `--csv` saves every trial. The status is 1
when a fleet of ours broke a promise (promises.py), or when its clients saw more errors than Redis Sentinel's in a scenario
without a master fault (errors.py). KEEP=1 keeps logs and histories of what failed, KEEP=all those of
every trial.
"""

import argparse
import json
import os
import shutil
import sys
import time
import traceback

from tests.lab.chaos import errors
from tests.lab.chaos.fleets import DOWN_AFTER_MS, PACE_MS, ChaosFleet, Watcher
from tests.lab.fleet import SYSTEMS
from tests.lab.chaos.judge import judge
from tests.lab.machines import Lab
from tests.lab.cases import in_children
from tests.lab.network import enter_namespaces, may_enter_namespaces
from tests.lab.chaos import scenarios  # noqa: F401  it enters its scenarios, as the next two do
from tests.lab.chaos import resources  # noqa: F401
from tests.lab.chaos import slowness  # noqa: F401
from tests.lab.chaos import tables
from tests.lab.chaos.promises import broken
from tests.lab.programs import PEER_HELP, PEERS, build_vedette, peer_version, select_peer
from tests.lab.resp import wait_for
from tests.lab.chaos.world import SCENARIOS, World

# How long it is waited for, to know how long it took; each scenario says what is right.
CONVERGED_WITHIN_S = 45


def trial(system, name, real, options):
    """One fleet through one scenario; the figures."""
    row, lab, watcher, world = SCENARIOS[name], Lab(real), None, None
    failed = True
    try:
        fleet = ChaosFleet(lab, system)
        watcher = Watcher(fleet)
        watcher.start()
        try:
            fleet.start()
            watcher.samples.clear()
            world = World(fleet, watcher)
            fleet.start_clients(pace_ms=options.pace)
            time.sleep(options.calm)
            row.act(world)
            healed = time.monotonic()
            try:
                wait_for("everybody agrees", fleet.converged, CONVERGED_WITHIN_S)
                converged = time.monotonic() - healed
            except TimeoutError:
                converged = None
            time.sleep(2)
            end = time.monotonic()
            history = fleet.end_clients()
            # Replies that were still under way have come; let the last webhook arrive.
            time.sleep(1)
            final = fleet.holds()
        finally:
            watcher.stop()
        found = judge(world, history, final, end, world.expected_failovers(row.least, row.most))
        found["master_fault"], found["pace_ms"] = row.master_fault, options.pace
        found["converged_s"], found["settled_s"], found["load"] = converged, row.settled_s, os.getloadavg()[0]
        if not fleet.bundled:
            found["peer"] = peer_version()
        failed = found["registers_broken"] or bool(broken(True, fleet.bundled, name, found))
        return found
    finally:
        keep = bool(os.environ.get("KEEP")) and (failed or os.environ["KEEP"] == "all")
        if keep and world:
            with open(os.path.join(lab.dir, "seen.json"), "w") as file:
                json.dump(world.seen(), file)
        lab.close(keep)


def table(results, names, systems, real, options):
    # From the trials, because those in the file of --add may have run with another version.
    peers = sorted({found["peer"] for found in results.values() if "peer" in found})
    parts = () if options.add else (("only", options.only), ("scenario", options.scenario))
    words = "".join(" --%s %s" % (key, value) for key, values in parts for value in values or ())
    words += " --pace %d --calm %g" % (options.pace, options.calm)
    words += " --peer " + options.peer if options.peer else ""
    loads = [found["load"] for found in results.values() if "load" in found] or [0]
    text = "\n`python3 -m tests.lab chaos%s%s`, %s, %d cores (load %.1f to %.1f), %s, down-after %d ms, %s.\n\n" % (
        words, " --jobs %d" % options.jobs if options.jobs > 1 else "", time.strftime("%Y-%m-%d"), os.cpu_count(), min(loads), max(loads),
        " and ".join(peers) or "no recorded peer", DOWN_AFTER_MS, "network namespaces" if real else "loopback, no cables to cut")
    shown = {system: SYSTEMS[system] for system in systems if any((name, system) in results for name in names)}
    text += tables.summary(results, names, shown) + "\n" + tables.failures(results, names, shown)
    return text + "\n" + "".join("- **%s**: %s.\n" % (name, SCENARIOS[name].told) for name in names)


def present(what):
    return what is None or os.path.isdir(what) and os.access(what, os.W_OK) or shutil.which(what) is not None


def trial_here(name, system, real, options):
    try:
        if real:
            enter_namespaces()
        return trial(system, name, real, options)
    except Exception as error:  # a trial that fails is a result, not the end of the run
        if os.environ.get("KEEP"):
            traceback.print_exc()
        return {"error": "%s: %s" % (type(error).__name__, error)}


def run_trials(trials, real, options):
    """Yields ((scenario, system), figures) as the trials finish."""
    for key, found, _ in in_children(lambda key: trial_here(*key, real, options), trials, options.jobs):
        yield key, found or {"error": "the trial's process ended without a result"}


def load(path):
    if not os.path.exists(path) or not os.path.getsize(path):
        return {}
    with open(path) as file:
        return {(name, system): found for name, system, found in json.load(file)}


def save(results, options):
    for path in filter(None, (options.json, options.add)):
        with open(path, "w") as file:
            json.dump([(name, system, found) for (name, system), found in results.items()], file)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=SYSTEMS, action="append", metavar="SYSTEM", help=", ".join(SYSTEMS))
    parser.add_argument("--scenario", choices=SCENARIOS, action="append", metavar="NAME", help=", ".join(SCENARIOS))
    parser.add_argument("--calm", type=float, default=4, help="seconds of work before the fault")
    parser.add_argument("--pace", type=int, default=PACE_MS, metavar="MS",
                        help="pause of each client between two operations; a longer one leaves CPU time for more jobs")
    parser.add_argument("--jobs", type=int, metavar="N", help="number of trials that run at the same time (default: 1)")
    parser.add_argument("--parallel", action="store_true", help="one job per system, unless --jobs is given")
    parser.add_argument("--add", help="keep the figures of all runs in that file, and write a table of all of them")
    parser.add_argument("--resume", action="store_true", help="skip the trials that have finished according to the file of --add")
    parser.add_argument("--quiet", action="store_true", help="do not print the figures")
    parser.add_argument("--json", help="write the figures there")
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    parser.add_argument("--csv", metavar="FILE", help="write a row for each trial there")
    parser.add_argument("--list", action="store_true", help="print the names of the scenarios and exit")
    options = parser.parse_args()
    if options.list:
        return print(*SCENARIOS, sep="\n")
    select_peer(options.peer)
    systems = options.only or list(SYSTEMS)
    if options.jobs is None:
        options.jobs = len(systems) if options.parallel else 1
    if options.jobs < 1 or options.pace < 1:
        parser.error("--jobs and --pace must be at least 1")
    if options.resume and not options.add:
        parser.error("--resume needs --add FILE")
    if any(SYSTEMS[name][0] for name in systems):
        build_vedette()
    real = may_enter_namespaces()
    names, results = options.scenario or list(SCENARIOS), load(options.add) if options.add else {}
    for trial_of in [key for key, found in results.items() if not tables.complete(found)]:
        del results[trial_of]
        print("%s %s: left out, it was not judged yet as trials are today" % trial_of)
    other_paces = {found["pace_ms"] for found in results.values() if "error" not in found} - {options.pace}
    if other_paces:
        parser.error("%s has trials with --pace %d, whose counts are not comparable; use that pace or another file" % (
            options.add, min(other_paces)))
    if not real and not options.quiet:
        print("no right to make namespaces, or no tools for it (iproute2, nftables, util-linux): on loopback, without %s" %
              ", ".join([name for name in names if SCENARIOS[name].cables] or ["anything less"]))
    names = [name for name in names if real or not SCENARIOS[name].cables]
    for name in [name for name in names if not present(SCENARIOS[name].needs)]:
        names.remove(name)
        print("without %s: it needs %s" % (name, SCENARIOS[name].needs))
    if os.environ.get("CI") and len(names) < len(options.scenario or SCENARIOS):
        sys.exit("FAILED: CI leaves out no scenario")
    finished = {key for key, found in results.items() if options.resume and "error" not in found}
    # By scenario, so that the systems that are compared run at about the same time and under the same load.
    trials = [(name, system) for name in names for system in systems if (name, system) not in finished]
    for (name, system), found in run_trials(trials, real, options):
        results[name, system] = found
        # After every trial, so that an interrupted run can be resumed.
        save(results, options)
        if not options.quiet:
            print(tables.line(system, SYSTEMS[system], name, found), flush=True)
    errors.compare(results)
    save(results, options)
    told = [name for name in SCENARIOS if any((name, system) in results for system in SYSTEMS)]
    failures = {key: broken(*SYSTEMS[key[1]], key[0], found) for key, found in results.items()}
    if not options.quiet:
        print(table(results, told, list(SYSTEMS), real, options))
        print("\n" + tables.client_errors(results, told, [system for system in SYSTEMS if any(key[1] == system for key in results)]))
        for (name, system), reasons in sorted(failures.items()):
            if reasons:
                print("FAILED %s %s: %s" % (name, system, ", ".join(reasons)))
    if options.csv:
        tables.write_trials(options.csv, results, told, SYSTEMS)
    sys.exit(1 if any(failures.values()) else 0)
