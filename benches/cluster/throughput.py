"""Pipelined SET on a cluster of three shards, beside Valkey and Redis.

    python3 -m benches.cluster.throughput [--replicas 0 2] [--appendonly no] [--requests 2000000] [--runs 5]

`redis-benchmark --cluster` sends pipelines of 16 commands with 64-byte values over 50 connections. A round lasts until the
replicas have applied its writes. CPU time is that of all servers and sentinels.
"""

import argparse
import contextlib
import subprocess
import time

from benches.lib.clusters import Cluster, Layout, add_peer_options, poll, systems
from benches.lib.data_server import Figures, caption, in_turns, processor_seconds, table
from benches.lib.local import info
from tests.lab.programs import build_vedette, select_peer


def offset(port: int) -> int:
    return int(info(port, "replication").get("master_repl_offset", -1))


def cpu_seconds(cluster: Cluster) -> float:
    return sum(map(processor_seconds, cluster.processes.values()))


def measure(cluster: Cluster, requests: int) -> dict[str, float]:
    # Each slot has its own hash tag, so `-r` is the number of keys per slot.
    load = f"redis-benchmark --cluster -h 127.0.0.1 -p {cluster.data_ports[0]} -t set -P 16 -d 64 -r 10 -n {requests} -q"
    began, cpu_before = time.monotonic(), cpu_seconds(cluster)
    subprocess.run(load.split(), stdout=subprocess.DEVNULL, timeout=300, check=True)
    ends = {replica: offset(master) for master, *replicas in cluster.shards for replica in replicas}
    if not poll(lambda: all(offset(replica) >= end for replica, end in ends.items()), 60):
        raise TimeoutError("the replicas did not catch up within 60 s")
    return {
        "thousand per second": requests / 1000 / (time.monotonic() - began),
        "thousand per CPU second": requests / 1000 / (cpu_seconds(cluster) - cpu_before),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_peer_options(parser)
    parser.add_argument("--replicas", type=int, nargs="+", default=[0, 2], help="per shard")
    parser.add_argument("--appendonly", choices=("yes", "no"), default="no")
    parser.add_argument("--requests", type=int, default=2_000_000)
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    build_vedette()
    select_peer("redis8")
    factories = systems(options.valkey, options.redis)
    figures = Figures(factories)
    for replicas in options.replicas:
        layout = Layout(replicas=replicas, flags=("--appendonly", options.appendonly))
        with contextlib.ExitStack() as stack:
            clusters = {name: stack.enter_context(factory(layout)) for name, factory in factories.items()}
            for run in range(options.runs):
                for name in in_turns(clusters, run):
                    for unit, rate in measure(clusters[name], options.requests).items():
                        figures.note(name, f"{replicas} replicas per shard: {unit}", rate)
    rows = []
    for row in figures.rows:
        ours, *peers = (figures.median(name, row) for name in factories)
        rows.append([row, *(figures.cell(name, row) for name in factories), f"{ours / max(peers):.2f}" if peers else ""])
    arguments = f"--appendonly {options.appendonly} --requests {options.requests} --runs {options.runs}"
    text = caption(f"python3 -m benches.cluster.throughput {arguments}", with_peers=False)
    text += table(["", *factories, "Ratio to the better peer"], rows)
    print(text)


if __name__ == "__main__":
    main()
