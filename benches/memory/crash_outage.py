"""The write outage after `kill -9` of a large master, divided by that of an empty one, on a fleet as `vedette init --tls` writes it.

    python3 -m benches.memory.crash_outage [--gigabytes 3] [--runs 5] [--earlier FILE]

It needs permission to create network namespaces, and three times the given memory. Each measurement has a new fleet, and the sizes
alternate. The client is that of benches.failover.clients which waits 100 ms for each step, and the outage is its longest time between two
acknowledged writes. The values have 1 MB, which fills the servers quickly. The time to free memory depends only on the number of pages.
"""

import argparse
import functools
import itertools
import random
import sys
import time
from typing import NamedTuple

from benches.failover.clients import (
    DEADLINE_CLIENT,
    GIVE_UP_S,
    longest_pause,
    start_client,
)
from benches.lib import earlier
from benches.lib.data_server import Figures, caption
from tests.lab.cases import Result, in_children, in_lab, positive
from tests.lab.examples.fleet import ManualFleet
from tests.lab.machines import Lab
from tests.lab.network import require_namespaces
from tests.lab.programs import VEDETTE, build_vedette
from tests.lab.resp import wait_for

VALUE_BYTES, BATCH_KEYS = 1_000_000, 10
FILL_SCRIPT = f"for n = 1, {BATCH_KEYS} do redis.call('SETRANGE', ARGV[1] .. ':' .. n, {VALUE_BYTES - 1}, 'x') end"


class Trial(NamedTuple):
    build: str
    program: str
    gigabytes: int


def fill(fleet: ManualFleet, wanted_bytes: int) -> None:
    """Waits for the replicas after each batch, so that their lag does not end the master's lease."""

    def smallest(section: str, field: str) -> int:
        return min(int(fleet.info(host, section).get(field, 0)) for host in fleet.hosts)

    def is_written(batch: int) -> bool:
        fleet.ask_server(fleet.hosts[0], "EVAL", FILL_SCRIPT, 0, batch)
        return all(fleet.ask_server(host, "EXISTS", f"{batch}:{BATCH_KEYS}") for host in fleet.hosts)

    for batch in range(wanted_bytes // (VALUE_BYTES * BATCH_KEYS)):
        wait_for(f"every server has batch {batch}", functools.partial(is_written, batch), GIVE_UP_S)
    wait_for("the data is resident", lambda: smallest("memory", "used_memory_rss") >= wanted_bytes, GIVE_UP_S)


def outage_ms(lab: Lab, trial: Trial) -> float:
    # This process measures only one trial.
    ManualFleet.program = trial.program
    fleet = ManualFleet(lab)
    fleet.start()
    master = fleet.hosts[0]
    fill(fleet, trial.gigabytes * 10**9)
    fleet.await_healthy()
    writer = start_client(fleet, DEADLINE_CLIENT, through_proxy=False)
    wait_for("the client writes", writer.acknowledgements, GIVE_UP_S)
    # The time to detect a crash depends on when it falls between two probes.
    time.sleep(random.uniform(1, 2))
    if fleet.info(master, "replication").get("role") != "master":
        raise RuntimeError("the master was replaced before its crash")
    began = time.monotonic()
    fleet.crash(master)
    # One acknowledgement may have been under way at the crash.
    wait_for("the client writes again", lambda: sum(moment > began for moment in writer.acknowledgements()) >= 3, GIVE_UP_S)
    fleet.await_successor(master, 1)
    return longest_pause(writer.acknowledgements(), began) * 1000


def measure(trial: Trial) -> float | None:
    found: list[float] = []

    def play(lab: Lab, _result: Result) -> None:
        found.append(outage_ms(lab, trial))

    result = in_lab(play)
    for line in result.failures + result.details:
        print(f"{trial.build}, {trial.gigabytes} GB: {line}", flush=True)
    return found[0] if found else None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=positive, default=3, help="the size of the large data set (default: 3)")
    parser.add_argument("--runs", type=positive, default=5, help="measurements for each size (default: 5)")
    earlier.add_option(parser)
    options = parser.parse_args()
    build_vedette()
    require_namespaces()
    builds = {"vedette": VEDETTE} | ({"vedette" + earlier.SUFFIX: options.earlier} if options.earlier else {})
    rows = {gigabytes: f"Outage with {gigabytes} GB, ms" for gigabytes in (0, options.gigabytes)}
    trials = [Trial(*build, gigabytes) for build, gigabytes in itertools.product(builds.items(), rows)]
    figures = Figures(builds)
    for trial, milliseconds, _ in in_children(measure, trials * options.runs, jobs=1):
        if milliseconds is None:
            sys.exit("a measurement has failed")
        figures.note(trial.build, rows[trial.gigabytes], milliseconds)
    print(caption(" ".join(["python3 -m benches.memory.crash_outage", *sys.argv[1:]]), with_peers=False) + figures.table())
    for build in builds:
        empty, large = (figures.median(build, row) for row in rows.values())
        print(f"{build}: {large / empty:.2f} times the outage of an empty master")


if __name__ == "__main__":
    main()
