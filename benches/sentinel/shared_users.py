"""Measures what one change of a shared user costs with 100 users and with 10,000, and what short-lived users leave.

    python3 -m benches.sentinel.shared_users [--changes 5000] [--runs 3] [--short-lived 100000]

Each run starts three servers and three sentinels, loads the users, and replaces one password after the other through
the master. The sizes alternate. Disk writes are the bytes that the six processes pass to the block layer. The default
number of changes includes a compaction of the Raft log. Fails if a ratio of the medians is above 2, or if a deleted
user is left. Short-lived users are written into the servers' files, 100 at a time, and loaded.
VEDETTE_BIN=path skips the build.
"""

import argparse
import contextlib
import glob
import json
import os
import sys
import time

from benches.lib.data_server import Figures, caption, in_turns, table
from benches.lib.local import Connection, LocalFleet, ask
from tests.lab.fleet import GROUP
from tests.lab.programs import build_vedette
from tests.lab.resp import wait_for

SIZES = (100, 10_000)
RATIO_MAX = 2
TIME, DISK = "time of one change, ms", "disk writes of one change, KiB"
# Users that exist at the same time while short-lived ones come and go.
LIVE_USERS = 100


class FleetWithFile(LocalFleet):
    """All servers have the same aclfile."""

    def __init__(self) -> None:
        super().__init__(vedette=True, bundled=True, down_after_ms=5000)
        self.aclfile = os.path.join(self.dir, "users.acl")
        self.data_arguments = ("--aclfile", self.aclfile)
        self.write_users(range(0))

    def write_users(self, numbers: range) -> None:
        with open(self.aclfile, "w") as file:
            file.writelines(f"user user-{number} on >first-{number} ~* +@read +@write\n" for number in numbers)

    def load_users(self, numbers: range) -> None:
        self.write_users(numbers)
        for port in self.data_ports:
            with contextlib.closing(Connection(port, 60)) as server:
                server.call("ACL", "LOAD")


def written_bytes(fleet: LocalFleet) -> int:
    total = 0
    for process in map(fleet.process_at, fleet.data_ports + fleet.sentinel_ports):
        with open(f"/proc/{process.pid}/io") as file:
            total += int(dict(line.split(": ") for line in file)["write_bytes"])
    return total


def measure(users: int, changes: int) -> dict[str, float]:
    with FleetWithFile() as fleet:
        fleet.load_users(range(users))
        master = Connection(fleet.data_ports[0], 30)
        written, began = written_bytes(fleet), time.monotonic()
        for number in range(changes):
            master.call("ACL", "SETUSER", f"user-{number * 7 % users}", "resetpass", f">secret-{number}")
        seconds, written = time.monotonic() - began, written_bytes(fleet) - written
        if ask(fleet.data_ports[1], "AUTH", f"user-{(changes - 1) * 7 % users}", f"secret-{changes - 1}", timeout=30) != "OK":
            sys.exit("a replica lacks the last change")
        if len({tuple(ask(port, "ACL", "LIST", timeout=30)) for port in fleet.data_ports}) != 1:
            sys.exit("the servers have different users")
    return {TIME: seconds * 1000 / changes, DISK: written / 1024 / changes}


def come_and_go(count: int) -> str:
    with FleetWithFile() as fleet:
        for first in range(0, count, LIVE_USERS):
            fleet.load_users(range(first, min(first + LIVE_USERS, count)))
        fleet.load_users(range(0))

        def sizes() -> list[int]:
            return [os.path.getsize(path) for path in glob.glob(os.path.join(fleet.dir, "d?", "*.shared"))]

        def is_clean() -> bool:
            status = json.loads(ask(fleet.sentinel_ports[0], "SENTINEL", "SHARED", "STATUS", GROUP, timeout=30))
            return not status["users"] and not status["deleted_users"] and max(sizes()) < 1000

        wait_for("nothing is left of the deleted users", is_clean, 60)
        return (
            f"\nAfter {count:,} users came and went, {LIVE_USERS} at a time, the ledger names none of them, and a "
            f"server's file has {max(sizes())} bytes.\n"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--changes", type=int, default=5000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--short-lived", type=int, default=100_000)
    options = parser.parse_args()
    if min(options.changes, options.runs, options.short_lived) < 1:
        parser.error("--changes, --runs and --short-lived must be at least 1")
    build_vedette()
    sizes = {f"{size:,} users": size for size in SIZES}
    figures = Figures(sizes)
    for run in range(options.runs):
        for name in in_turns(sizes, run):
            for row, value in measure(sizes[name], options.changes).items():
                figures.note(name, row, value)
    small, large = sizes
    if not figures.median(small, DISK):
        sys.exit("the temporary directory is not on a disk; set TMPDIR")
    ratios = {row: figures.median(large, row) / figures.median(small, row) for row in (TIME, DISK)}
    rows = [[row, *(figures.cell(name, row) for name in sizes), f"{ratio:.2f}"] for row, ratio in ratios.items()]
    command = f"python3 -m benches.sentinel.shared_users --changes {options.changes} --runs {options.runs}"
    text = caption(command, with_peers=False) + table(["", *sizes, "ratio"], rows) + come_and_go(options.short_lived)
    print(text)
    if max(ratios.values()) > RATIO_MAX:
        sys.exit(f"a ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()
