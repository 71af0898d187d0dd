"""CPU time of idle servers under three sentinels, compared with Redis and Valkey under their own sentinels.

    python3 -m benches.server.idle [--runs 15] [--seconds 10]

Each system has a master and two replicas, configured as by `vedette init`. All three run at the same time, so that other
load on the machine affects them equally. A round should be a multiple of 10 s, which is the longest period of their timers.
"""

import argparse
import contextlib
import statistics
import time

from benches.lib.cost import SERVERS, ratio, select_both_peers
from benches.lib.data_server import Figures, caption
from benches.lib.installed import installed_groups
from tests.lab.programs import build_vedette

MASTER, REPLICA, MEAN = (f"{server}, ms per second" for server in ("Master", "Replica", "Mean of the three servers"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=10, help="of one round")
    options = parser.parse_args()
    select_both_peers()
    build_vedette()
    figures = Figures(SERVERS)
    with contextlib.ExitStack() as running:
        groups = installed_groups(running)
        for group in groups.values():
            group.wait_for_rewrites()
        for _ in range(options.runs):
            before, began = {name: group.cpu_seconds() for name, group in groups.items()}, time.monotonic()
            time.sleep(options.seconds)
            after, seconds = {name: group.cpu_seconds() for name, group in groups.items()}, time.monotonic() - began
            for name in groups:
                used = [(end - start) * 1000 / seconds for start, end in zip(before[name], after[name])]
                for row, servers in ((MASTER, used[:1]), (REPLICA, used[1:]), (MEAN, used)):
                    figures.note(name, row, statistics.mean(servers))
    print(caption(f"python3 -m benches.server.idle --runs {options.runs} --seconds {options.seconds:g}") + figures.table())
    master, replica, mean = (ratio({name: figures.median(name, row) for name in SERVERS}) for row in (MASTER, REPLICA, MEAN))
    print(f"Ratio to the better peer: {mean:.2f}; {master:.2f} for the master and {replica:.2f} for a replica.")


if __name__ == "__main__":
    main()
