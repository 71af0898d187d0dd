"""Measures how three systems handle a master that is slow but not dead, and whether they leave a healthy one alone.

    python3 -m benches.failover.slow_master [--runs 3] [--only vedette] [--fault loss] [--peer valkey9]
    python3 -m benches.failover.slow_master --healthy [--minutes 30] [--peer valkey9]
    python3 -m benches.failover.slow_master --bandwidth [--only vedette] [--peer valkey9]

Needs root. Three servers and three sentinels each run in a network namespace, with a down-after of 5 s.

By default, eight connections each send 4 INCRs every 2 ms and follow the sentinels. Then nftables drops 30% of the master's
packets in each direction, or a cgroup limits it to 5 ms in every 100 ms. The fault stays. Recovery lasts until the write rate
is back at 90% of normal and holds for 2 s. A counter that goes back shows lost writes.

With --healthy, each master has 1% packet loss, a BGSAVE every 30 s and redis-benchmark with 200 connections, beside one busy
loop per core. That should cause no switchover and no page.

With --bandwidth, one client reads a value of 1 MB again and again, while every host or only the master is limited to
50 Mbit/s. A switchover helps only in the second case. Use an idle machine, because delayed replicas prevent a switchover.
"""

import argparse
import contextlib
import itertools
import math
import os
import re
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from benches.failover.paged_fleet import SYSTEMS, PagedFleet
from tests.lab import resp
from tests.lab.fleet import DATA_PORT
from tests.lab.network import enter_namespaces
from tests.lab.programs import (
    PEER_HELP,
    PEERS,
    build_vedette,
    peer_version,
    select_peer,
)

FAULTS = {"loss": "30% packet loss", "cpu": "5% of a core"}
WRITERS, BATCH, BATCH_INTERVAL_S, TIMEOUT_S = 8, 4, 0.002, 2
WARM_UP_S, BASELINE_S, GIVE_UP_S = 2, 2, 25
RECOVERED_SHARE, RECOVERED_FOR_S = 0.9, 2
POLL_S = 0.1
SNAPSHOT_INTERVAL_S = 30
LINK_MBIT, VALUE_BYTES, READ_PAUSE_SHARE, FAST_LINK_S = 50, 1_000_000, 0.2, 20


class Clients:
    """Writers that each increment a counter of their own at the master that the sentinels name."""

    def __init__(self, fleet: PagedFleet) -> None:
        self.fleet, self.master = fleet, fleet.data[0].ip
        self.acknowledged, self.lost = [0] * WRITERS, [0] * WRITERS
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(n,)) for n in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def _write(self, number: int) -> None:
        batch, highest = f"INCR counter:{number}\r\n".encode() * BATCH, 0
        while not self.stopping.wait(POLL_S):
            host = self.master
            with (
                contextlib.suppress(OSError, resp.ReplyError),
                contextlib.closing(resp.Connection((host, DATA_PORT), TIMEOUT_S)) as connection,
            ):
                while host == self.master and not self.stopping.is_set():
                    connection.socket.sendall(batch)
                    for _ in range(BATCH):
                        value = connection.reply()
                        self.lost[number] += max(0, highest + 1 - value)
                        self.acknowledged[number] += 1
                        highest = value
                    time.sleep(BATCH_INTERVAL_S - time.monotonic() % BATCH_INTERVAL_S)

    def rate(self, seconds: float) -> float:
        """Follows the sentinels for this long, and returns the acknowledged writes per second."""
        began, before = time.monotonic(), sum(self.acknowledged)
        while time.monotonic() < began + seconds:
            self.master = self.fleet.master_host() or self.master
            time.sleep(POLL_S)
        return (sum(self.acknowledged) - before) / (time.monotonic() - began)

    def close(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()


@contextlib.contextmanager
def cpu_quota(process: subprocess.Popen[bytes]) -> Iterator[None]:
    """Limits the process to 5 ms in every 100 ms. It is killed at the end, so that its cgroup can be removed."""
    root = Path("/sys/fs/cgroup")
    is_v2 = (root / "cgroup.controllers").exists()
    group = (root if is_v2 else root / "cpu") / f"vedette-bench-{process.pid}"
    group.mkdir()
    try:
        (group / ("cpu.max" if is_v2 else "cpu.cfs_quota_us")).write_text("5000")
        (group / "cgroup.procs").write_text(str(process.pid))
        yield
    finally:
        process.kill()
        process.wait()
        group.rmdir()


@dataclass
class Trial:
    normal_rate: float
    share_after_fault: float
    recovery_s: float
    lost: int


def await_recovery(clients: Clients, normal_rate: float, fault_at: float) -> float:
    """Seconds from the fault to the start of the first lasting period at the normal rate, or infinity."""
    wanted = normal_rate * RECOVERED_SHARE
    while (elapsed := time.monotonic() - fault_at) < GIVE_UP_S:
        if clients.rate(3 * POLL_S) >= wanted and clients.rate(RECOVERED_FOR_S) >= wanted:
            return elapsed
    return math.inf


def run_trial(fleet: PagedFleet, fault: str) -> Trial:
    with contextlib.closing(fleet), contextlib.ExitStack() as stack:
        fleet.start()
        clients = stack.enter_context(contextlib.closing(Clients(fleet)))
        clients.rate(WARM_UP_S)
        normal_rate = clients.rate(BASELINE_S)
        if not normal_rate:
            sys.exit("the healthy master took no writes; set KEEP=1 to keep the logs")
        fault_at = time.monotonic()
        if fault == "loss":
            fleet.drop_packets(fleet.data[0].ip, 30)
        else:
            stack.enter_context(cpu_quota(fleet.data[0].processes[fleet.data[0].name]))
        share = clients.rate(BASELINE_S) / normal_rate
        recovery_s = await_recovery(clients, normal_rate, fault_at)
        clients.close()
        return Trial(normal_rate, share, recovery_s, sum(clients.lost))


def seconds_text(seconds: float) -> str:
    return f"{seconds:.1f}" if math.isfinite(seconds) else f"over {GIVE_UP_S}"


def measure_recovery(systems: list[str], faults: list[str], runs: int, durability: str) -> list[list[str]]:
    results: dict[tuple[str, str], list[Trial]] = {}
    for number, (_, fault, system) in enumerate(itertools.product(range(runs), faults, systems)):
        trial = run_trial(PagedFleet(system, number, durability), fault)
        print(fault, system, trial, file=sys.stderr)
        results.setdefault((fault, system), []).append(trial)
    rows = [["fault", "system", "normal writes/s", "rate after the fault", "median recovery, s", "longest, s", "writes lost"]]
    for (fault, system), trials in results.items():
        rows.append([
            FAULTS[fault],
            system,
            f"{statistics.median(trial.normal_rate for trial in trials):.0f}",
            f"{statistics.median(trial.share_after_fault for trial in trials):.0%}",
            seconds_text(statistics.median(trial.recovery_s for trial in trials)),
            seconds_text(max(trial.recovery_s for trial in trials)),
            str(sum(trial.lost for trial in trials)),
        ])
    return rows


def spawn(stack: contextlib.ExitStack, *argv: str) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen(argv, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process


class HealthyRun:
    """Keeps one fleet's master under full load, and counts what should not happen."""

    def __init__(self, fleet: PagedFleet, stack: contextlib.ExitStack) -> None:
        self.fleet, self.stack, self.master = fleet, stack, fleet.data[0].ip
        self.switchovers = self.load_restarts = self.snapshots = 0
        self.began = time.monotonic()
        self.next_snapshot = time.monotonic() + SNAPSHOT_INTERVAL_S / 2
        fleet.drop_packets(self.master, 1)
        self.load = self._start_load()

    def _start_load(self) -> subprocess.Popen[bytes]:
        options = f"-h {self.master} -t set -c 200 -P 16 -r 500000 -d 64 -n 2000000000 -l -q"
        return spawn(self.stack, "redis-benchmark", *options.split())

    def poll(self) -> None:
        master = self.fleet.master_host() or self.master
        self.switchovers += master != self.master
        self.master = master
        # The load generator exits at the first error.
        if self.load.poll() is not None:
            self.load_restarts += 1
            self.load = self._start_load()
        if time.monotonic() >= self.next_snapshot:
            self.next_snapshot += SNAPSHOT_INTERVAL_S
            self.snapshots += resp.ask((master, DATA_PORT), "BGSAVE", timeout=5) is not None

    def cells(self) -> list[str]:
        pages = len(self.fleet.pager.pages) if self.fleet.vedette else "no pager"
        stats = resp.ask((self.master, DATA_PORT), "INFO", "commandstats", timeout=30) or ""
        writes = re.search(r"cmdstat_set:calls=(\d+)", stats)
        rate = round(int(writes[1]) / (time.monotonic() - self.began)) if writes else "unknown"
        return [str(cell) for cell in (rate, self.snapshots, self.load_restarts, self.switchovers, pages)]


def measure_healthy(systems: list[str], minutes: float, durability: str) -> list[list[str]]:
    with contextlib.ExitStack() as stack:
        fleets = [stack.enter_context(contextlib.closing(PagedFleet(system, n, durability))) for n, system in enumerate(systems)]
        for fleet in fleets:
            fleet.start()
        time.sleep(WARM_UP_S)
        runs = [HealthyRun(fleet, stack) for fleet in fleets]
        for _ in os.sched_getaffinity(0):
            spawn(stack, sys.executable, "-c", "while True: pass")
        end = time.monotonic() + minutes * 60
        while time.monotonic() < end:
            time.sleep(1)
            for run in runs:
                run.poll()
        for system, fleet in zip(systems, fleets):
            for page in fleet.pager.pages:
                print(f"{system} paged: {page}", file=sys.stderr)
        header = ["system", "writes/s", "snapshots", "load interrupted by an error", "switchovers", "pages"]
        return [header, *([system, *run.cells()] for system, run in zip(systems, runs))]


def seconds_to_switchover(fleet: PagedFleet, limit_s: float) -> float:
    """Reads a large value in bursts until the master changes. A constant queue would look like distance."""
    began, master = time.monotonic(), fleet.data[0].ip
    resp.ask((master, DATA_PORT), "SETRANGE", "large", str(VALUE_BYTES), "x")
    while (elapsed := time.monotonic() - began) < limit_s:
        if fleet.master_host() not in (master, None):
            return elapsed
        resp.ask((master, DATA_PORT), "GET", "large", timeout=TIMEOUT_S)
        time.sleep((time.monotonic() - began - elapsed) * READ_PAUSE_SHARE)
    return math.inf


def measure_bandwidth(systems: list[str], durability: str) -> list[list[str]]:
    rows = [[f"limited to {LINK_MBIT} Mbit/s", "system", "switchover after, s"]]
    for number, (is_fault, system) in enumerate(itertools.product((False, True), systems)):
        with contextlib.closing(PagedFleet(system, number, durability)) as fleet:
            fleet.start()
            time.sleep(WARM_UP_S)
            if is_fault and math.isfinite(seconds_to_switchover(fleet, FAST_LINK_S)):
                sys.exit("the healthy master was replaced; set KEEP=1 to keep the logs")
            for host in fleet.data[:1] if is_fault else fleet.data + fleet.sentinels:
                fleet.limit_bandwidth(host, LINK_MBIT)
            seconds = seconds_to_switchover(fleet, GIVE_UP_S)
        result = seconds_text(seconds) if math.isfinite(seconds) else f"none in {GIVE_UP_S}"
        rows.append(["the master, under load" if is_fault else "every host", system, result])
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 41), metavar="1..40")
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--fault", choices=FAULTS, action="append")
    parser.add_argument("--durability", choices=("async", "sync", "sync-disk"), default="async", help="of the bundled servers")
    parser.add_argument("--healthy", action="store_true")
    parser.add_argument("--bandwidth", action="store_true")
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    options = parser.parse_args()
    build_vedette()
    enter_namespaces()
    select_peer(options.peer)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    systems = options.only or list(SYSTEMS)
    if options.healthy:
        header, *rows = measure_healthy(systems, options.minutes, options.durability)
    elif options.bandwidth:
        header, *rows = measure_bandwidth(systems, options.durability)
    else:
        header, *rows = measure_recovery(systems, options.fault or list(FAULTS), options.runs, options.durability)
    command = " ".join(["python3 -m benches.failover.slow_master", *sys.argv[1:]])
    text = f"\n`{command}`, {time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores, {peer_version()}.\n\n"
    text += "".join(f"| {' | '.join(row)} |\n" for row in [header, ["---"] * len(header), *rows])
    print(text)


if __name__ == "__main__":
    main()
