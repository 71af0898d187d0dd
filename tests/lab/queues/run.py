"""Runs unmodified BullMQ and RQ through repeated failovers, and counts the acknowledged jobs that never ran.

    tests/queues/run [--only SYSTEM] [--failovers 50]

The faults alternate between kill -9 of the master and a partition that isolates the master with one sentinel and one
producer of each library. Every machine is a network namespace, as in python3 -m tests.lab chaos. tests/run installs the libraries and
Redis 8.8 under target/. The environment variable VEDETTE_BIN names another binary.

A worker that exits is counted and replaced, so that its jobs can be recovered. python3 -m tests.lab workers judges exits.

The exit status is 1 if a run did not finish, or if an acknowledged job did not run with `vedette-sync`. The logs and records of
such a run are kept; KEEP=1 keeps those of every run.
"""

import argparse
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass


from tests.lab.chaos.fleets import DOWN_AFTER_MS, ROOT, Fleet
from tests.lab.machines import Lab, Machine, enclosed
from tests.lab.fleet import PASSWORD, info
from tests.lab.resp import Connection, ReplyError
from tests.lab.programs import build_vedette
from tests.lab.queues.workload import LIBRARIES, NODE_MODULES, VENV, Workload, is_stored, pending_count

# name: (system of tests/chaos, durability)
SYSTEMS = {
    "vedette-sync": ("vedette", "sync"),
    "vedette-async": ("vedette", "async"),
    "redis-sentinel": ("redis-sentinel", None),
}
REDIS_BIN = os.path.join(ROOT, "target", "peers", "redis8", "bin")
KILL, PARTITION = "kill -9", "partition"
STEP_TIMEOUT_S = 180
# Before a fault, the workers get this long to shorten their queues to BACKLOG_MAX jobs. On a busy machine they would otherwise
# fall further behind with each failover. Jobs that remain run later.
CATCH_UP_S = 5
BACKLOG_MAX = 10
# The time that a fault lasts after the new master is published.
FAULT_TAIL_S = 1
# An RQ worker that loses its connection during maintenance leaves a lock for 899 s. Recovery then takes up to 3 minutes more.
DRAIN_TIMEOUT_S = 1200


@dataclass
class Counts:
    """The outcome for one library. `lost` and `stuck` did not run; only the stuck jobs are still on the master."""

    acknowledged: int
    ran: int
    lost: dict[str, int]
    stuck: int
    duplicates: int
    worker_exits: int


class Trial:
    """One system through all failovers."""

    def __init__(self, lab: Lab, system: str) -> None:
        self.lab, self.system = lab, system
        base, self.durability = SYSTEMS[system]
        extra = "    durability: sync\n" if self.durability == "sync" else ""
        # The default threshold of 64 MB is larger than the disks of these machines, and a short file loads quickly.
        self.fleet = Fleet(lab, base, extra, ["auto-aof-rewrite-min-size 1mb"])
        self.workload = Workload(self.fleet)
        # The kind of each fault, and the Unix time at which the group had recovered from it.
        self.recoveries: list[tuple[str, float]] = []

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {STEP_TIMEOUT_S} s: {what}")
            self.workload.supervise()
            time.sleep(0.25)

    def wait_for_traffic(self) -> None:
        """Ensures that the next fault hits every producer and worker."""
        before = self.workload.record_sizes()
        for name, size in before.items():
            self.wait_for(f"{name} grows", lambda name=name, size=size: self.workload.record_sizes()[name] > size)
        deadline = time.monotonic() + CATCH_UP_S
        self.wait_for("the workers have caught up", lambda: time.monotonic() > deadline or self.has_short_backlog())

    def has_short_backlog(self) -> bool:
        with contextlib.suppress(OSError, ReplyError), self.connect() as master:
            return all(master.call(*library.pending_counts[0]) <= BACKLOG_MAX for library in LIBRARIES.values())
        return False

    def is_healthy(self) -> bool:
        if not self.fleet.converged() or not self.fleet.settled():
            return False
        if self.durability != "sync":
            return True
        return info(self.fleet.address(self.fleet.master()), "vedette").get("vedette_durability") == "sync"

    def is_replaced(self, master: Machine) -> bool:
        return sum(not address.startswith(master.ip + ":") for _, address, _ in self.fleet.published()) >= 2

    def fail_over(self, fault: str) -> None:
        master = self.fleet.master()
        if fault == KILL:
            master.signal(signal.SIGKILL)
        else:
            minority = [master, self.fleet.sentinels[self.fleet.data.index(master)], self.fleet.clients[0]]
            self.lab.cut(minority, [machine for machine in self.lab.machines.values() if machine not in minority])
        self.wait_for("two sentinels publish a new master", lambda: self.is_replaced(master))
        time.sleep(FAULT_TAIL_S)
        if fault == KILL:
            self.fleet.start_data(master)
        else:
            self.lab.heal()
        self.wait_for("the group has a master and two replicas again", self.is_healthy)
        self.recoveries.append((fault, time.time()))

    def connect(self) -> contextlib.closing[Connection]:
        return contextlib.closing(Connection(self.fleet.address(self.fleet.master()), 20, PASSWORD))

    def drain(self) -> None:
        """Waits until the libraries have no job left to run or recover. A late recovery can also add a duplicate."""
        deadline = time.monotonic() + DRAIN_TIMEOUT_S
        while time.monotonic() < deadline:
            self.workload.supervise()
            # The master may be replaced on an overloaded machine even without a fault.
            with contextlib.suppress(OSError, ReplyError), self.connect() as master:
                if not any(pending_count(master, library) for library in LIBRARIES.values()):
                    return
            time.sleep(1)
        print(f"{self.system}: jobs are still pending after {DRAIN_TIMEOUT_S} s", flush=True)

    def count(self, key: str) -> Counts:
        acknowledged, runs, not_run = self.workload.acknowledged(key), self.workload.runs(key), self.workload.not_run(key)
        lost, stuck = {KILL: 0, PARTITION: 0}, 0
        with self.connect() as master:
            for job in not_run:
                if is_stored(master, LIBRARIES[key], job):
                    stuck += 1
                    print(f"{self.system}: {key} job {job.name} (id {job.id}) is on the master but did not run", flush=True)
                else:
                    later = (fault for fault, recovered_at in self.recoveries if recovered_at > job.acknowledged_at)
                    lost[next(later, self.recoveries[-1][0])] += 1
        duplicates = sum(runs[job.name] > 1 for job in acknowledged)
        return Counts(len(acknowledged), len(acknowledged) - len(not_run), lost, stuck, duplicates, self.workload.worker_exits[key])

    def run(self, failovers: int) -> dict[str, Counts]:
        self.fleet.start()
        self.wait_for("the group is healthy and in the configured mode", self.is_healthy)
        self.workload.start()
        for number in range(failovers):
            self.wait_for_traffic()
            time.sleep(random.uniform(1, 2))
            fault, began = (KILL, PARTITION)[number % 2], time.monotonic()
            self.fail_over(fault)
            took = time.monotonic() - began
            print(f"{time.strftime('%T')} {self.system}: failover {number + 1} ({fault}), recovered in {took:.1f} s", flush=True)
        self.wait_for_traffic()
        self.workload.stop_producers()
        self.drain()
        return {key: self.count(key) for key in LIBRARIES}


def versions() -> str:
    found = []
    for module in ("bullmq", "ioredis"):
        with open(os.path.join(NODE_MODULES, module, "package.json")) as file:
            found.append(f"{module} {json.load(file)['version']}")
    program = "import redis, rq; print(f'rq {rq.VERSION}, redis-py {redis.__version__}')"
    found.append(subprocess.check_output([os.path.join(VENV, "python"), "-c", program], text=True).strip())
    server = subprocess.check_output(["redis-server", "--version"], text=True).split("v=")[1].split()[0]
    return ", ".join([f"Redis {server}", *found])


def table(results: dict[str, dict[str, Counts]], failovers: int) -> str:
    text = f"\n`tests/queues/run --failovers {failovers}`, {time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores, "
    text += f"down-after {DOWN_AFTER_MS} ms, {versions()}.\n\n"
    text += "| System | Library | Acknowledged | Ran | Lost at kill -9 | Lost at partition | Stuck | Duplicates | Worker exits |\n"
    text += "|---|---|--:|--:|--:|--:|--:|--:|--:|\n"
    for system, by_library in results.items():
        for key, counts in by_library.items():
            cells = (counts.acknowledged, counts.ran, counts.lost[KILL], counts.lost[PARTITION], counts.stuck, counts.duplicates)
            text += f"| `{system}` | {LIBRARIES[key].title} | " + " | ".join(f"{cell:,}" for cell in (*cells, counts.worker_exits)) + " |\n"
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=SYSTEMS, action="append", metavar="SYSTEM", help=", ".join(SYSTEMS))
    parser.add_argument("--failovers", type=int, default=50)
    options = parser.parse_args()
    if options.failovers < 1:
        parser.error("--failovers must be at least 1")
    systems = options.only or list(SYSTEMS)
    if any(SYSTEMS[system][1] for system in systems):
        build_vedette()
    for path in (os.path.join(VENV, "rq"), os.path.join(NODE_MODULES, "bullmq"), os.path.join(REDIS_BIN, "redis-server")):
        if not os.path.exists(path):
            sys.exit(f"{path} is missing: run tests/run once to install it")
    if not enclosed():
        sys.exit("partitions need network namespaces: install iproute2, nftables and util-linux, and allow user namespaces or run as root")
    os.environ["PATH"] = REDIS_BIN + os.pathsep + os.environ["PATH"]

    results, failed = {}, []
    for system in systems:
        lab, passed = Lab(True), False
        try:
            results[system] = Trial(lab, system).run(options.failovers)
            passed = system != "vedette-sync" or all(counts.ran == counts.acknowledged for counts in results[system].values())
        except (OSError, ReplyError, RuntimeError) as error:
            print(f"{system} did not finish: {error}", flush=True)
        finally:
            lab.close(keep=not passed or bool(os.environ.get("KEEP")))
        if not passed:
            failed.append(system)
    text = table(results, options.failovers)
    print(text)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
