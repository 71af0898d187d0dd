"""What a replica costs its master at full load, and how far it falls behind; beside redis-server, and valkey-server where
it is installed.

    python3 -m benches.server.replication [--runs 7] [--requests 200000]

Fifty clients SET as fast as they are answered, in turns on a master alone and on one with a replica of its own kind. The lag is
the master's offset less the replica's, asked in this order twenty times a second under a load of its own, for who asks takes
a core; one that is bounded is no larger in the second half than in the first.
"""

import argparse
import contextlib
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor, wait

from benches.lib.data_server import DataServer, Figures, caption, closed_load, in_turns, processor_seconds
from benches.lib.local import data_servers
from tests.lab.resp import wait_for
from tests.lab.programs import build_vedette

# With how many times the requests.
PIPELINES = {1: 1, 16: 8}
# A round goes back and forth between the two masters so often: the machine's speed drifts by more than they differ.
SLICES = 10


def lag_bytes(master, replica):
    written, applied = (int(server.info("replication")["master_repl_offset"]) for server in (master, replica))
    return max(0, written - applied)


def await_replica(master, replica):
    wait_for("the replica has it all", lambda: lag_bytes(master, replica) == 0, 60)


def drive(master, replica, pipeline, requests):
    """Requests a second, and microseconds of the master's and of the replica's processor time for each."""
    before = [processor_seconds(server.process) for server in (master, replica)]
    rate = closed_load(master.port, "SET", pipeline, requests)
    await_replica(master, replica)
    spent = (processor_seconds(server.process) - was for server, was in zip((master, replica), before))
    return rate, *(seconds * 1e6 / requests for seconds in spent)


def watch(master, replica, pipeline, requests):
    """The lags that were seen under the load."""
    lags = []
    with ThreadPoolExecutor() as pool:
        load = pool.submit(closed_load, master.port, "SET", pipeline, requests)
        while wait([load], 0.05).not_done:
            lags.append(lag_bytes(master, replica))
    load.result()
    await_replica(master, replica)
    return lags


def measure(servers, pipeline, requests):
    alone, master, replica = servers
    slices = [(drive(alone, alone, pipeline, requests // SLICES)[1], *drive(master, replica, pipeline, requests // SLICES)) for _ in range(SLICES)]
    alone_us, rate, master_us, replica_us = map(statistics.mean, zip(*slices))
    lags = watch(master, replica, pipeline, requests)
    if master.info("stats")["sync_full"] != "1":
        sys.exit("the replica of %s fell so far behind that it began anew" % master.name)
    return {
        "thousand requests a second, with a replica": rate / 1000,
        "µs a request, master alone": alone_us,
        "µs a request, with a replica": master_us,
        "µs that the replica adds": master_us - alone_us,
        "µs a request of the replica itself": replica_us,
        "largest lag in the first half, KiB": max(lags[:len(lags) // 2], default=0) / 1024,
        "largest lag in the second half, KiB": max(lags[len(lags) // 2:], default=0) / 1024,
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--requests", type=int, default=200000, help="of a round without pipeline; eight times as many with")
    options = parser.parse_args()
    build_vedette(examples=True)
    figures = Figures(data_servers())
    with contextlib.ExitStack() as running:
        systems = {name: [running.enter_context(DataServer(name)) for _ in range(3)] for name in figures.names}
        for servers in systems.values():
            servers[2].follow(servers[1])
            # The keys are made, and the stream has begun, before anything counts.
            measure(servers, 16, options.requests)
        for run in range(options.runs):
            print("run %d" % (run + 1))
            for pipeline, times in PIPELINES.items():
                for name in in_turns(systems, run):
                    for row, value in measure(systems[name], pipeline, options.requests * times).items():
                        figures.note(name, "pipeline %d: %s" % (pipeline, row), value)
    text = caption("python3 -m benches.server.replication --runs %d --requests %d" % (options.runs, options.requests)) + figures.table()
    print(text)


if __name__ == "__main__":
    main()
