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

With --durability, BullMQ and RQ have the settings under which they recover interrupted jobs, and a second producer on another machine.
`sync` must run every acknowledged job. `redis-min-replicas` is the control, and must lose some in `minority`.
`async` is only reported. The events are crash, split-brain and:

  minority     the master is cut off together with one sentinel and the second producers; the workers cannot reach it

These are counted for each library and kind of event:

  exits        processes that ended; a new one takes the place of each when the group is healthy again
  idle exits   those of them that were idle workers or producers
  hangs        processes that made no progress for 40 s on a healthy group; they log their stack, and are replaced too
  lost         acknowledged jobs that had not run at the end; BullMQ gets another 65 s to recover a stalled job
  stuck        with --durability, such jobs that are still on the master after 20 minutes; they do not count as lost
  repeated     jobs that ran more than once, or that Celery has run and will deliver again after its visibility timeout
  refused      jobs for which the producer got an error; these are not judged

The counts depend on races on both sides. One fails if a permutation test over the events gives it a chance below 0.005, which
takes at least 5 rounds. A single exit fails if Redis Sentinel has none for that library and kind of event, except that of a busy
Celery or RQ worker, which is a race. Such an exit, or a chance below 0.05, is undecided: the run passes, and prints the options that
repeat it with more rounds. comparison.py lists the differences that a guarantee causes, each with its bound.

--once runs one round of all three kinds, without `redis-sentinel`, and judges only what no race can change: every worker runs a new
job after each event, and the rules of --durability hold. In a switchover or a restart of the proxy, BullMQ loses no job, nothing hangs,
and only a busy Celery or RQ worker may exit.

The libraries are pinned in tests/lab/apps. The logs of a failed run are kept; KEEP=1 keeps all.
"""

import argparse
import collections
import contextlib
import itertools
import os
import shutil
import subprocess
import tempfile
import time
import traceback
from collections.abc import Collection
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from tests.lab.apps.libraries import install
from tests.lab.cases import in_children, positive
from tests.lab.fleet import Fleet
from tests.lab.machines import Lab
from tests.lab.network import enter_namespaces, require_namespaces
from tests.lab.programs import PEERS, build_vedette, peer_version, select_peer
from tests.lab.resp import ReplyError
from tests.lab.workers.comparison import JUDGED, Cell, Verdict, judge, must_be_zero
from tests.lab.workers.durable import DURABLE_LIBRARIES
from tests.lab.workers.trial import (
    BASELINE,
    CONTROL,
    DEPLOYMENTS,
    DURABILITY_EVENTS,
    EVENTS,
    PROXY_EVENTS,
    ROLE_EVENTS,
    SYNC,
    Trial,
)
from tests.lab.workers.workload import LIBRARIES

MEASURES = ("jobs", "refused", *JUDGED, "stuck")
# The counts of each event.
Results = dict[Cell, list[int]]


class Series(NamedTuple):
    """What one table compares."""

    deployments: Collection[str]
    events: Collection[str]
    libraries: Collection[str]
    rounds: int


ROLES = Series(("bundled", "stock", BASELINE), ROLE_EVENTS, LIBRARIES, 20)
PROXY = Series(("transparent", "relay", BASELINE), PROXY_EVENTS, LIBRARIES, 8)
DURABILITY = Series((SYNC, "async", CONTROL), DURABILITY_EVENTS, DURABLE_LIBRARIES, 25)


class Share(NamedTuple):
    """The rounds of a series that one fleet plays."""

    series: Series
    deployment: str
    number: int

    @property
    def title(self) -> str:
        return f"{self.deployment}-{self.number}"


def run_fleet(share: Share, seed: int, logs: Path) -> tuple[list[dict], bool]:
    """Returns the counts of the events that have finished, and whether all have."""
    enter_namespaces()
    series, deployment, folder = share.series, DEPLOYMENTS[share.deployment], logs / share.title
    folder.mkdir()
    lab = Lab(True, directory=str(folder))
    trial = Trial(lab, share.title, deployment, seed)
    try:
        trial.run(series.libraries, [(n, event) for n in range(share.number, series.rounds + 1, deployment.fleets) for event in series.events])
    except (OSError, ReplyError, RuntimeError, subprocess.SubprocessError):
        traceback.print_exc()
        return trial.rows(), False
    finally:
        # The parent decides whether the logs stay, and names them.
        with contextlib.redirect_stdout(None):
            lab.close(keep=True)
    return trial.rows(), True


def run_fleets(plan: list[Series], options: argparse.Namespace, logs: Path) -> tuple[Results, list[str]]:
    """Also returns the fleets that did not finish. The results include the events that those did finish."""
    shares = [
        Share(series, name, number + 1)
        for series in plan
        for name in series.deployments
        for number in range(min(DEPLOYMENTS[name].fleets, series.rounds))
    ]
    results, unfinished = collections.defaultdict(list), []
    for share, outcome, _ in in_children(lambda share: run_fleet(share, options.seed, logs), shares, options.jobs or len(shares)):
        rows, has_finished = outcome or ([], False)
        if not has_finished:
            unfinished.append(share.title)
        for row in rows:
            for measure in MEASURES:
                results[Cell(row["library"], row["event"], share.deployment, measure)].append(row["counts"][measure])
    return results, unfinished


def print_table(series: Series, results: Results) -> None:
    measures = [measure for measure in MEASURES if measure != "stuck" or series.deployments[0] in DURABILITY.deployments]
    print(f"\n{series.rounds} rounds, down-after {Fleet.down_after_ms} ms, stock servers: {peer_version()}.")
    print(f"Each cell is {' / '.join(series.deployments)}.\n")
    print("| library | event | " + " | ".join(measures) + " |\n|---|---|" + "--:|" * len(measures))
    for library in series.libraries:
        for event in series.events:
            cells = ([results.get(Cell(library, event, name, measure)) for name in series.deployments] for measure in measures)
            totals = (" / ".join(str(sum(counts)) if counts else "-" for counts in cell) for cell in cells)
            print(f"| {library} | {event} | " + " | ".join(totals) + " |")
    print()


def compare(results: Results) -> int:
    """Prints each average that is higher than Redis Sentinel's, with the counts of its events. Returns how many of them fail."""
    failures = 0
    for (library, event, name, measure), ours in results.items():
        baseline = results.get(Cell(library, event, BASELINE, measure))
        if measure in JUDGED and baseline and mean(ours) > mean(baseline):
            verdict, reason = judge(Cell(library, event, name, measure), ours, baseline)
            failures += verdict is Verdict.FAILED
            print(f"{verdict.value}: {name}, {library}, {event}, {measure}: {ours} against {baseline}, {reason}")
            if verdict is Verdict.UNDECIDED:
                print(f"  to decide: --only {name} --only {BASELINE} --library {library} --event {event} --rounds {3 * len(ours)}")
    return failures


def check_guarantees(results: Results, once: bool) -> int:
    """Prints the counts that fail without a comparison. Returns their number."""
    failures = 0
    for cell, counts in results.items():
        if cell.deployment == CONTROL:
            # In a split-brain, the worker reaches the old master too, and runs its jobs before they are discarded.
            fails, wanted = (cell.event, cell.measure) == ("minority", "lost") and not any(counts), "more than 0"
        elif cell.deployment in DURABILITY.deployments:
            fails, wanted = cell.deployment == SYNC and cell.measure in ("lost", "stuck") and any(counts), "0"
        else:
            fails, wanted = once and must_be_zero(cell) and any(counts), "0"
        if fails:
            failures += 1
            print(f"FAILED: {cell.deployment}, {cell.library}, {cell.event}, {cell.measure}: {counts}, must be {wanted}")
    return failures


def option_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for option, choices in {"only": DEPLOYMENTS, "event": EVENTS, "library": LIBRARIES | DURABLE_LIBRARIES}.items():
        parser.add_argument(f"--{option}", choices=choices, action="append", help="may be repeated (default: see above)")
    kind = parser.add_mutually_exclusive_group()
    for option in ("--proxy", "--durability"):
        kind.add_argument(option, action="store_true", help="changes the defaults of --only, --event, --library and --rounds")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--rounds", type=positive, help=f"default: {ROLES.rounds}; {PROXY.rounds} with --proxy; {DURABILITY.rounds} with --durability")
    length.add_argument("--once", action="store_true", help="run every scenario once, and compare nothing")
    parser.add_argument("--seed", type=int, default=1, help="chooses the moments of the events (default: 1)")
    parser.add_argument("--jobs", type=positive, metavar="N", help="number of fleets that run at the same time (default: all)")
    parser.add_argument("--list", action="store_true", help="print the deployment, event and library of each scenario and exit")
    parser.add_argument("--peer", choices=PEERS, default="redis8", help="stock server and sentinel in target/peers (default: redis8)")
    return parser


def make_plan(parser: argparse.ArgumentParser, options: argparse.Namespace) -> list[Series]:
    only, events, libraries = (list(dict.fromkeys(given or ())) for given in (options.only, options.event, options.library))
    if options.proxy or options.durability:
        chosen = [PROXY if options.proxy else DURABILITY]
    elif options.once:
        chosen = [ROLES, PROXY, DURABILITY]
    else:
        chosen = [next((it for it in (ROLES, PROXY, DURABILITY) if set(only) <= set(it.deployments)), ROLES)]
    plan = []
    for series in chosen:
        names = [name for name in only or series.deployments if name in series.deployments and not (options.once and name == BASELINE)]
        # Except with --once, an event may be one of another series.
        its_events = [event for event in events or series.events if event in series.events or not options.once]
        its_libraries = [library for library in libraries or series.libraries if library in series.libraries]
        if names and its_events and its_libraries:
            plan.append(Series(names, its_events, its_libraries, 1 if options.once else options.rounds or series.rounds))
    planned = {name for series in plan for name in (*series.deployments, *series.events, *series.libraries)}
    if not plan or not planned >= {*only, *events, *libraries}:
        parser.error("these deployments, events and libraries do not run together; see --help")
    return plan


def main() -> int:
    parser = option_parser()
    options = parser.parse_args()
    plan = make_plan(parser, options)
    if options.list:
        for series in plan:
            print(*(" ".join(words) for words in itertools.product(series.deployments, series.events, series.libraries)), sep="\n")
        return 0
    build_vedette()
    install(options.peer)
    select_peer(options.peer)
    require_namespaces()
    logs, began, before = Path(tempfile.mkdtemp(prefix="workers-")), time.monotonic(), os.times()
    results, unfinished = run_fleets(plan, options, logs)
    for series in plan:
        print_table(series, results)
    failures = compare(results) + check_guarantees(results, options.once)
    if not options.once and not {BASELINE, *DURABILITY.deployments}.intersection(plan[0].deployments):
        print(f"Nothing was compared, because {BASELINE} did not run.")
    cpu = sum(os.times()[:4]) - sum(before[:4])
    print(f"{failures} checks failed; {time.monotonic() - began:.0f} s, {cpu:.0f} s of CPU time")
    if unfinished:
        print("FAILED, did not finish:", *unfinished)
    if failures or unfinished or os.environ.get("KEEP"):
        print("logs:", logs)
    else:
        shutil.rmtree(logs)
    return 1 if failures or unfinished else 0
