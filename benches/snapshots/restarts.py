"""Loads, full syncs and rolling restarts of a mixed data set, beside Redis 8.8 and Valkey 9.1.

    python3 -m benches.snapshots.restarts [--only PART ...] [--megabytes 1000] [--runs 3]

load     CPU time of a start from the server's own RDB file, and from an AOF that has only commands
sync     wall time of a full sync, until the replica is in sync and until its AOF is complete
rolling  wall time to restart both replicas, switch over and restart the former master, under 400 writes of 1 kB per second.
         Each step lasts until all servers are in sync and have a complete AOF.

All systems have an AOF and no save points, as after `vedette init`, and their default backlog. Files are in the page cache.
"""

import argparse
import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator

from benches.lib import mixed_data
from benches.lib.cost import SERVERS, ratio, select_both_peers
from benches.lib.data_server import (
    DataServer,
    Figures,
    caption,
    in_turns,
    processor_seconds,
    table,
)
from benches.lib.installed import BACKGROUND_WORK, DOWN_AFTER_MS, TIMEOUT_SECONDS
from benches.lib.local import LocalFleet, ask, info
from tests.lab.fleet import GROUP, Fleet
from tests.lab.machines import Machine
from tests.lab.programs import build_vedette
from tests.lab.resp import wait_for

WRITES_PER_SECOND = 400
AOF = ("--appendonly", "yes")

Measure = Callable[[], dict[str, float]]


def has_complete_aof(port: int) -> bool:
    fields = info(port, "persistence")
    return fields.get("aof_enabled") == "1" and all(fields.get(name) == "0" for name in BACKGROUND_WORK)


def start_seconds(server: DataServer) -> float:
    keys = server.call("DBSIZE")
    server.kill()
    server.start()
    seconds = processor_seconds(server.process)
    assert server.call("DBSIZE") == keys
    return seconds


def load(running: contextlib.ExitStack, name: str, data: list[bytes]) -> Measure:
    server = running.enter_context(DataServer(name, *AOF, "--auto-aof-rewrite-percentage", "0"))
    mixed_data.fill(server.port, data)
    server.call("SAVE")
    with_aof = server.flags

    def measure() -> dict[str, float]:
        server.flags = ()
        from_rdb = start_seconds(server)
        server.flags = with_aof
        return {"Load of an RDB file, CPU s": from_rdb, "Load of an AOF of commands, CPU s": start_seconds(server)}

    return measure


def sync(running: contextlib.ExitStack, name: str, data: list[bytes]) -> Measure:
    master = running.enter_context(DataServer(name))
    mixed_data.fill(master.port, data)

    def measure() -> dict[str, float]:
        with DataServer(name, *AOF) as replica:
            os.sync()
            began = time.monotonic()
            replica.follow(master)
            in_sync = time.monotonic() - began
            wait_for("the AOF is complete", lambda: has_complete_aof(replica.port), TIMEOUT_SECONDS)
            return {"Full sync until in sync, s": in_sync, "Full sync until the AOF is complete, s": time.monotonic() - began}

    return measure


class FleetWithFiles(LocalFleet):
    """A stock server keeps its role in its file."""

    data_config = Fleet.data_config
    start_data = Fleet.start_data

    def await_health(self) -> None:
        wait_for("all are in sync", lambda: self.converged() and all(map(has_complete_aof, self.data_ports)), TIMEOUT_SECONDS)

    def restart(self, server: Machine) -> None:
        process = self.process_at(server.port)
        process.terminate()
        process.wait()
        self.start_data(server)
        self.await_health()

    def switch_over(self) -> None:
        former = self.master()
        wait_for("the switchover starts", lambda: self.ask_sentinel(self.sentinels[0], "FAILOVER", GROUP), TIMEOUT_SECONDS)
        wait_for("the master changes", lambda: self.master() is not former, TIMEOUT_SECONDS)
        self.await_health()

    def full_syncs(self) -> int:
        return int(self.info(self.master(), "stats")["sync_full"])


@contextlib.contextmanager
def writing(fleet: LocalFleet) -> Iterator[None]:
    stop = threading.Event()

    def write() -> None:
        # One MSET of 40 keys ten times a second keeps the client cheap.
        while not stop.wait(0.1):
            if port := fleet.published_port():
                ask(port, "MSET", *(word for at in range(WRITES_PER_SECOND // 10) for word in (f"load:{at}", "v" * 1000)))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def rolling(_: contextlib.ExitStack, name: str, data: list[bytes]) -> Measure:
    def measure() -> dict[str, float]:
        is_vedette = name == "vedette"
        with FleetWithFiles(is_vedette, is_vedette, DOWN_AFTER_MS, stock=name, flags=AOF) as fleet:
            master = fleet.master()
            mixed_data.fill(master.port, data)
            fleet.await_health()
            # A server that has run for a while has most of its data in the base file.
            for port in fleet.data_ports:
                ask(port, "BGREWRITEAOF", timeout=10)
            fleet.await_health()
            os.sync()
            with writing(fleet):
                before, began = fleet.full_syncs(), time.monotonic()
                for replica in fleet.data:
                    if replica is not master:
                        fleet.restart(replica)
                full_syncs = fleet.full_syncs() - before
                fleet.switch_over()
                fleet.restart(master)
                seconds = time.monotonic() - began
            return {"Rolling restart, s": seconds, "Its full syncs": full_syncs + fleet.full_syncs()}

    return measure


PARTS = {"load": load, "sync": sync, "rolling": rolling}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    build_vedette()
    select_both_peers()
    figures, data = Figures(SERVERS), mixed_data.pipelines(options.megabytes)
    for part in options.only:
        with contextlib.ExitStack() as running:
            measures = {name: PARTS[part](running, name, data) for name in SERVERS}
            for run in range(options.runs):
                for name in in_turns(SERVERS, run):
                    for row, value in measures[name]().items():
                        figures.note(name, row, value)

    def cells(row: str) -> list[str]:
        medians = {name: figures.median(name, row) for name in SERVERS}
        return [row, *(figures.cell(name, row) for name in SERVERS), f"{ratio(medians):.2f}" if all(medians.values()) else ""]

    command = f"python3 -m benches.snapshots.restarts --megabytes {options.megabytes} --runs {options.runs}"
    print(caption(command) + table(["", *SERVERS, "Ratio"], map(cells, figures.rows)))


if __name__ == "__main__":
    main()
