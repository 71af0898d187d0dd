"""The cost of synchronous durability, against our own asynchronous mode and against Valkey with WAIT.

    python3 -m benches.failover.durability [--only PART] [--runs 11] [--requests 50000] [--failovers 5]

Every system has a master, two replicas and three sentinels. The systems alternate within each round.

set       50 clients write 64-byte values to 100,000 keys. A Valkey client follows each SET with WAIT 1 0, after the reply
          or in the same packet, and the pair counts as one write.
pipeline  The same clients send 16 SET requests at a time.
get       50 clients read 100,000 keys. One more connection writes other keys, one SET for every 10 reads, without waiting
          for replies, so that both modes get the same share of writes. Only reads are counted.
disk      The loads of set and pipeline in sync-disk. All three servers use the same disk.
latency   One client sends one write at a time, while a relay delays each replica's frames by 1 ms in each direction. The
          relay adds time of its own, so every round measures the real round trip with PING.
failover  The outage after kill -9, as in python3 -m benches.failover.outage, with a down-after of 1000 ms.

The environment variable VEDETTE_BIN names another binary, and VEDETTE_EXAMPLES another directory for
closed_load. Valkey comes from target/peers, where tests/run installs it. The part `latency` needs network namespaces.
"""

import argparse
import contextlib
import functools
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from benches.failover.outage import outage_ms
from benches.lib.data_server import (
    Figures,
    caption,
    closed_load,
    example,
    in_turns,
    table,
)
from benches.lib.local import Connection, LocalFleet
from tests.lab import machines, resp
from tests.lab.chaos import fleets as chaos_fleets
from tests.lab.fleet import GROUP, PASSWORD, info
from tests.lab.network import enter_namespaces
from tests.lab.programs import ROOT, build_vedette
from tests.lab.resp import wait_for

VALKEY_BIN = os.path.join(ROOT, "target", "peers", "valkey9", "bin")
VALKEY = "valkey"
# As in closed_load.rs.
KEYS, VALUE = 100_000, "x" * 64
# Long enough that full load on shared cores causes no failover.
LOAD_DOWN_AFTER_MS = 5000
FAILOVER_DOWN_AFTER_MS = 1000
ROUND_TRIP_MS = 2
LATENCY_SAMPLES = 200


@dataclass(frozen=True)
class Load:
    """One series of rate measurements: a test of closed_load.rs against a durability mode or Valkey."""

    system: str
    test: str
    pipeline: int = 1

    def requests(self, unpipelined: int) -> int:
        """Keeps the rounds about equally long."""
        return unpipelined * (8 if self.pipeline > 1 else 1) // (4 if self.system == "sync-disk" else 1)

    def label(self) -> str:
        return f"{self.test}, pipeline {self.pipeline}"


@dataclass(frozen=True)
class Comparison:
    part: str
    title: str
    measured: Load
    baseline_title: str
    baseline: Load


SYNC_SET, SYNC_PIPELINE = Load("sync", "SET"), Load("sync", "SET", 16)
COMPARISONS = (
    Comparison("set", "`SET`", SYNC_SET, "Valkey, `SET` and then `WAIT 1`", Load(VALKEY, "SET_THEN_WAIT")),
    Comparison("set", "`SET`", SYNC_SET, "Valkey, `SET` and `WAIT 1` together", Load(VALKEY, "SET_AND_WAIT")),
    Comparison("set", "`SET`", SYNC_SET, "`async`", Load("async", "SET")),
    Comparison("pipeline", "`SET`, pipeline 16", SYNC_PIPELINE, "`async`", Load("async", "SET", 16)),
    Comparison("get", "`GET` while other keys are written", Load("sync", "GET_WITH_WRITES"), "`async`", Load("async", "GET_WITH_WRITES")),
    Comparison("get", "`GET` without writes", Load("sync", "GET"), "`async`", Load("async", "GET")),
    Comparison("disk", "`SET` in `sync-disk`", Load("sync-disk", "SET"), "`sync`", SYNC_SET),
    Comparison("disk", "`SET`, pipeline 16, in `sync-disk`", Load("sync-disk", "SET", 16), "`sync`", SYNC_PIPELINE),
)
PARTS = ("set", "pipeline", "get", "disk", "latency", "failover")


def markdown(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """A table without the sentence that `table` puts first, which the caption has once for all tables."""
    return "\n" + table(heads, rows).split("\n\n", 1)[1]


def fill(port: int) -> None:
    with contextlib.closing(Connection(port, 30)) as connection:
        for first in range(0, KEYS, 1000):
            connection.call("MSET", *(word for number in range(first, first + 1000) for word in (f"key:{number:012}", VALUE)))


def wait_for_replicas(fleet: LocalFleet) -> None:
    """Keeps a lagging replica from using CPU time during the next system's round."""
    with contextlib.closing(Connection(fleet.data_ports[0], 60)) as connection:
        connection.call("SET", "round", "ended")
        if connection.call("WAIT", 2, 30_000) != 2:
            raise RuntimeError("a replica has not caught up 30 s after the load ended")
    if fleet.durability != "async" and not fleet.commits_synchronously(fleet.data[0]):
        raise RuntimeError(f"the master no longer commits in mode {fleet.durability}, so the round is invalid")


def measure_rates(comparisons: Sequence[Comparison], runs: int, requests: int) -> str:
    loads = list(dict.fromkeys(load for row in comparisons for load in (row.measured, row.baseline)))
    systems = list(dict.fromkeys(load.system for load in loads))
    figures = Figures(systems)
    with contextlib.ExitStack() as stack:
        fleets = {}
        for system in systems:
            ours = system != VALKEY
            fleets[system] = stack.enter_context(LocalFleet(ours, ours, LOAD_DOWN_AFTER_MS, system if ours else "async"))
            fill(fleets[system].data_ports[0])
            wait_for_replicas(fleets[system])
        for run in range(runs):
            for load in loads if run % 2 == 0 else reversed(loads):
                fleet = fleets[load.system]
                rate = closed_load(fleet.data_ports[0], load.test, load.pipeline, load.requests(requests))
                figures.note(load.system, load.label(), rate / 1000)
                wait_for_replicas(fleet)
    rows = []
    for row in comparisons:
        measured, baseline = ((load.system, load.label()) for load in (row.measured, row.baseline))
        ratio = figures.median(*measured) / figures.median(*baseline)
        rows.append([row.title, figures.cell(*measured), row.baseline_title, figures.cell(*baseline), f"{ratio:.2f}"])
    return markdown(["50 clients, `sync` unless stated", "Thousand per second", "Baseline", "Thousand per second", "Ratio"], rows)


@contextlib.contextmanager
def distant_replicas(system: str) -> Iterator[chaos_fleets.ChaosFleet]:
    lab = machines.Lab(True, faults=False)
    try:
        fleet = chaos_fleets.ChaosFleet(lab, system, directives=["appendonly no"])
        for replica in fleet.data[1:]:
            replica.set_round_trip(ROUND_TRIP_MS)
        fleet.start()
        yield fleet
    finally:
        lab.close(bool(os.environ.get("KEEP")))


def median_latency_ms(address: tuple[str, int], *commands: Sequence[str]) -> float:
    """The commands are sent in one packet, and the time runs until the last reply."""
    request = b"".join(resp.encode(*words) for words in commands)
    samples = []
    with contextlib.closing(resp.Connection(address, 10, PASSWORD)) as connection:
        for _ in range(LATENCY_SAMPLES):
            began = time.perf_counter()
            connection.socket.sendall(request)
            for _ in commands:
                connection.reply()
            samples.append(time.perf_counter() - began)
    return statistics.median(samples) * 1000


def vedette_write_ms(fleet: chaos_fleets.ChaosFleet, replicated: bool) -> float:
    mode, master = "sync" if replicated else "async", fleet.address(fleet.data[0])
    with contextlib.closing(resp.Connection(fleet.address(fleet.leader()), 10)) as sentinel:
        sentinel.call("SENTINEL", "SET", GROUP, "durability", mode)

    def is_in_force() -> bool:
        found = info(master, "vedette")
        return found.get("vedette_durability") == mode and (not replicated or found.get("vedette_commit_state") == "protected")

    wait_for(f"the master is in mode {mode}", is_in_force, 30)
    return median_latency_ms(master, ("SET", "key", VALUE))


def valkey_write_ms(fleet: chaos_fleets.ChaosFleet, replicated: bool) -> float:
    commands = [("SET", "key", VALUE), ("WAIT", "1", "0")]
    return median_latency_ms(fleet.address(fleet.data[0]), *commands[: 2 if replicated else 1])


def measure_latency(runs: int) -> str:
    systems: dict[str, tuple[str, Callable[[chaos_fleets.ChaosFleet, bool], float]]] = {
        "`sync`": ("vedette", vedette_write_ms),
        "Valkey, `WAIT 1`": ("redis-sentinel", valkey_write_ms),
    }
    figures, excess = Figures(systems), "Added latency minus the round trip"
    # One after the other, because all labs use the same interface names.
    for name, (system, write_ms) in systems.items():
        with distant_replicas(system) as fleet:
            for run in range(runs):
                latency = {replicated: write_ms(fleet, replicated) for replicated in in_turns((False, True), run)}
                master_ping, *replica_pings = (median_latency_ms(fleet.address(machine), ("PING",)) for machine in fleet.data)
                round_trip = min(replica_pings) - master_ping
                figures.note(name, "Write that waits for no replica", latency[False])
                figures.note(name, "Write that waits for a replica", latency[True])
                figures.note(name, "Measured round trip", round_trip)
                figures.note(name, excess, latency[True] - latency[False] - round_trip)
    rows = [[row, *(figures.cell(name, row) for name in systems)] for row in figures.rows]
    return markdown([f"One client, replicas {ROUND_TRIP_MS} ms away, ms", *systems], rows)


def measure_failover(runs: int) -> str:
    outage = functools.partial(outage_ms, down_after_ms=FAILOVER_DOWN_AFTER_MS, fault="kill -9")
    figures, row = Figures(("sync", "async", VALKEY)), "outage, ms"
    for run in range(runs):
        for system in in_turns(figures.names, run):
            figures.note(system, row, outage(False, False) if system == VALKEY else outage(True, True, durability=system))
    rows = []
    for mode in ("sync", "async"):
        ratio = figures.median(mode, row) / figures.median(VALKEY, row)
        rows.append([f"`{mode}`", figures.cell(mode, row), figures.cell(VALKEY, row), f"{ratio:.3f}"])
    return markdown(["`kill -9` to the first acknowledged write, ms", "Vedette", "Valkey Sentinel", "Ratio"], rows)


def select_valkey() -> str:
    """Makes Valkey the `redis-server` that the fleets start, and returns its version."""
    server = os.path.join(VALKEY_BIN, "redis-server")
    if not os.access(server, os.X_OK):
        sys.exit(f"{server} is missing: run tests/run once to install Valkey")
    os.environ["PATH"] = VALKEY_BIN + os.pathsep + os.environ["PATH"]
    return subprocess.check_output([server, "--version"], text=True).split("v=")[1].split()[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=PARTS, action="append", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--runs", type=int, default=11, help="rounds of the rate and latency measurements")
    parser.add_argument("--requests", type=int, default=50_000, help="requests in a round without pipelining")
    parser.add_argument("--failovers", type=int, default=5, help="failovers of each system")
    options = parser.parse_args()
    if min(options.runs, options.failovers) < 1 or options.requests < 1000:
        parser.error("--runs and --failovers must be at least 1, and --requests at least 1000")
    parts = options.only or PARTS
    comparisons = [row for row in COMPARISONS if row.part in parts]
    build_vedette(examples=bool(comparisons))
    if comparisons:
        example("closed_load")
    if "latency" in parts:
        enter_namespaces()
    version = select_valkey()

    command = ["python3 -m benches.failover.durability", *(f"--only {part}" for part in options.only or ())]
    command.append(f"--runs {options.runs} --requests {options.requests} --failovers {options.failovers}")
    text = caption(" ".join(command), with_peers=False)
    text += f" Valkey {version}. Medians (smallest to largest).\n"
    if comparisons:
        text += measure_rates(comparisons, options.runs, options.requests)
    if "latency" in parts:
        text += measure_latency(options.runs)
    if "failover" in parts:
        text += measure_failover(options.failovers)
    print(text)


if __name__ == "__main__":
    main()
