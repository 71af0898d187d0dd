"""Runs real workers through role changes under Vedette and under Redis Sentinel, and fails if Vedette does worse.

Each library has a producer, a busy worker and an idle worker, all Sentinel clients with default settings. The busy worker gets jobs
at a constant rate from just before each event until the group is healthy again. The idle one gets jobs only between events. A round has these events:

  switchover   SENTINEL FAILOVER
  restart      SIGTERM to the master, which starts again at once
  crash        SIGKILL to the master, which starts again after the failover
  partition    the master is cut off until after the failover
  split-brain  the same, but the clients still reach it

With --proxy, the applications are standalone clients of a transparent proxy and of a relay, and a round has these events instead:

  proxy-restart           SIGTERM to the proxy, which starts again at once; under Redis Sentinel, the master restarts
  proxy-restart-systemd   the same, but the listening socket stays open, as under systemd
  outage                  SIGKILL to all servers, which start again 5 s after the proxy's --wait has passed

These are counted for each library and kind of event:

  exits        processes that ended; a new one takes the place of each when the group is healthy again
  idle exits   those of them that were idle workers or producers
  hangs        processes that made no progress for 40 s on a healthy group; they log their stack, and are replaced too
  lost         acknowledged jobs that had not run at the end; BullMQ gets another 65 s to recover a stalled job
  repeated     jobs that ran more than once, or that Celery has run and will deliver again after its visibility timeout
  refused      jobs for which the producer got an error; these are not judged

The counts depend on races on both sides. One fails if a permutation test over the events gives it a chance below 0.005, which
takes at least 5 rounds. A single exit fails if Redis Sentinel has none for that library and kind of event, except that of a busy
Celery or RQ worker, which is a race. Such an exit, or a chance below 0.05, is undecided: the run passes, and prints the options that
repeat it with more rounds. comparison.py lists the differences that a guarantee causes, each with its bound.

The libraries are those of tests/proxy/recipes. VEDETTE_BIN names another binary. The logs of a failed run are kept; KEEP=1 keeps all.
"""

import argparse
import collections
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import mean


from tests.lab.workers.comparison import JUDGED, Cell, Verdict, judge
from tests.lab.chaos.fleets import DOWN_AFTER_MS
from tests.lab.proxy.recipes.libraries import install
from tests.lab.machines import Lab, enclosed
from tests.lab.workers.trial import BASELINE, DEPLOYMENTS, EVENTS, PROXY_EVENTS, ROLE_EVENTS, Trial
from tests.lab.programs import PEERS, build_vedette, peer_version, select_peer
from tests.lab.workers.workload import LIBRARIES

MEASURES = ("jobs", "refused", *JUDGED)
# The counts of each event, by library, kind of event, deployment and measure.
Results = dict[tuple[str, str, str, str], list[int]]


def exit_once(*_: object) -> None:
    """Unwinds, so that the processes are ended. A second signal must not interrupt that."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)
    sys.exit(1)


def run_fleet(options: argparse.Namespace) -> None:
    """Runs in a child process, because every lab uses the same interface names and addresses."""
    if not enclosed():
        sys.exit("this test needs network namespaces: allow user namespaces or run as root")
    name, number = options.child.rsplit("-", 1)
    deployment = DEPLOYMENTS[name]
    rounds = range(int(number), options.rounds + 1, deployment.fleets)
    lab = Lab(True)
    trial = Trial(lab, options.child, deployment)
    try:
        trial.run(options.library, [(n, event) for n in rounds for event in options.event])
    finally:
        lab.close(keep=True)
        Path(tempfile.gettempdir(), "counts.json").write_text(json.dumps(trial.rows()))


def run_fleets(options: argparse.Namespace, logs: Path) -> tuple[Results, list[str]]:
    """Also returns the fleets that did not finish. The results include the events that those did finish."""
    children, results, unfinished = {}, collections.defaultdict(list), []
    try:
        for name in options.only:
            for number in range(1, min(DEPLOYMENTS[name].fleets, options.rounds) + 1):
                folder = logs / f"{name}-{number}"
                folder.mkdir()
                (folder / "counts.json").write_text("[]")
                argv = [sys.executable, *sys.argv, "--child", folder.name]
                children[name, folder] = subprocess.Popen(argv, env=os.environ | {"TMPDIR": str(folder)})
        for (name, folder), child in children.items():
            if child.wait():
                unfinished.append(folder.name)
            for row in json.loads((folder / "counts.json").read_text()):
                for measure in MEASURES:
                    results[row["library"], row["event"], name, measure].append(row["counts"].get(measure, 0))
    finally:
        for child in children.values():
            child.terminate()
        for child in children.values():
            child.wait()
    return results, unfinished


def print_table(options: argparse.Namespace, results: Results) -> None:
    print(f"\n{options.rounds} rounds, down-after {DOWN_AFTER_MS} ms, stock servers: {peer_version()}.")
    print(f"Each cell is {' / '.join(options.only)}.\n")
    print("| library | event | " + " | ".join(MEASURES) + " |\n|---|---|" + "--:|" * len(MEASURES))
    for library in options.library:
        for event in options.event:
            cells = ([results.get((library, event, name, measure)) for name in options.only] for measure in MEASURES)
            totals = (" / ".join(str(sum(counts)) if counts else "-" for counts in cell) for cell in cells)
            print(f"| {library} | {event} | " + " | ".join(totals) + " |")
    print()


def compare(results: Results) -> int:
    """Prints each average that is higher than Redis Sentinel's, with the counts of its events. Returns how many of them fail."""
    failures = 0
    for (library, event, name, measure), ours in results.items():
        baseline = results.get((library, event, BASELINE, measure))
        if measure in JUDGED and baseline and mean(ours) > mean(baseline):
            verdict, reason = judge(Cell(library, event, name, measure), ours, baseline)
            failures += verdict is Verdict.FAILED
            print(f"{verdict.value}: {name}, {library}, {event}, {measure}: {ours} against {baseline}, {reason}")
            if verdict is Verdict.UNDECIDED:
                print(f"  to decide: --only {name} --only {BASELINE} --library {library} --event {event} --rounds {3 * len(ours)}")
    return failures


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    lists = {"only": DEPLOYMENTS, "event": EVENTS, "library": LIBRARIES}
    for option, choices in lists.items():
        parser.add_argument(f"--{option}", choices=choices, action="append", help="may be repeated (default: see above)")
    parser.add_argument("--proxy", action="store_true", help="changes the defaults of --only, --event and --rounds")
    parser.add_argument("--rounds", type=int, help="default: 20, or 8 with --proxy")
    parser.add_argument("--peer", choices=PEERS, default="redis8", help="stock server and sentinel in target/peers (default: redis8)")
    parser.add_argument("--child", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.rounds is None:
        options.rounds = 8 if options.proxy else 20
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    deployments = [name for name, deployment in DEPLOYMENTS.items() if name == BASELINE or bool(deployment.proxy_mode) == options.proxy]
    defaults = {"only": deployments, "event": PROXY_EVENTS if options.proxy else ROLE_EVENTS, "library": LIBRARIES}
    for option, choices in defaults.items():
        setattr(options, option, list(dict.fromkeys(getattr(options, option) or choices)))
    return options


def main() -> None:
    options = parse_options()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, exit_once)
    if options.child:
        run_fleet(options)
        return
    build_vedette()
    install(options.peer)
    select_peer(options.peer)
    logs, began, before = Path(tempfile.mkdtemp(prefix="workers-")), time.monotonic(), os.times()
    results, unfinished = run_fleets(options, logs)
    print_table(options, results)
    failures = compare(results)
    if BASELINE not in options.only:
        print(f"Nothing was compared, because {BASELINE} did not run.")
    cpu = sum(os.times()[:4]) - sum(before[:4])
    print(f"{failures} comparisons failed; {time.monotonic() - began:.0f} s, {cpu:.0f} s of CPU time")
    if unfinished:
        print("FAILED, did not finish:", *unfinished)
    if failures or unfinished or os.environ.get("KEEP"):
        print("logs:", logs)
    else:
        shutil.rmtree(logs)
    sys.exit(1 if failures or unfinished else 0)


if __name__ == "__main__":
    main()
