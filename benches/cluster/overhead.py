"""The cost of cluster mode on one server that owns all slots: request rate and memory per key, against a standalone server.

    python3 -m benches.cluster.overhead [--runs 21]

Both servers are supervised by one sentinel, and they are driven in turns by closed_load.rs.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess

from benches.cluster.cluster_load import pipeline
from benches.lib.data_server import DataServer, caption, closed_load, in_turns
from benches.lib.local import ask, free_ports
from tests.lab.programs import VEDETTE, build_vedette
from tests.lab.resp import wait_for

FLAGS = {"standalone": (), "cluster": ("--cluster-enabled", "yes")}
TESTS = ("SET", "GET", "INCR", "HSET")
# Short rounds, so that a change in the speed of the machine meets both servers.
REQUESTS = {1: 20_000, 16: 200_000}


@contextlib.contextmanager
def supervised_servers():
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(DataServer("vedette", *flags)) for name, flags in FLAGS.items()}
        (port,), home = free_ports(1), servers["cluster"].home
        config = {
            "id": 1,
            "port": port,
            "dir": os.path.join(home, "sentinel"),
            "peers": [{"id": 1, "address": f"127.0.0.1:{port}"}],
            "masters": [{"name": name, "address": f"127.0.0.1:{server.port}", "quorum": 1} for name, server in servers.items()],
            "clusters": [{"name": "mycluster", "shards": ["cluster"]}],
        }
        path = os.path.join(home, "sentinel.yaml")
        with open(path, "w") as file:
            json.dump(config, file)
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        sentinel = stack.enter_context(subprocess.Popen([VEDETTE, "sentinel", "--config", path], **quiet))
        stack.callback(sentinel.kill)
        for server in servers.values():
            wait_for("the server serves", lambda server=server: ask(server.port, "DEL", "key") == 0, 15)
        yield servers


def bytes_per_key(server, count):
    server.call("FLUSHALL", "SYNC")
    before = int(server.info("memory")["used_memory"])
    pipeline(server.connection, [("SET", f"key:{number:012}", "v" * 16) for number in range(count)])
    if server.call("DBSIZE") != count:
        raise RuntimeError("the keys were not stored")
    return (int(server.info("memory")["used_memory"]) - before) / count


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=21)
    options = parser.parse_args()
    build_vedette(examples=True)
    rows = {}
    with supervised_servers() as servers:
        for run in range(options.runs):
            for depth, requests in REQUESTS.items():
                for test in TESTS:
                    for name in in_turns(servers, run):
                        rate = closed_load(servers[name].port, test, depth, requests) / 1000
                        rows.setdefault(f"`{test}`, pipeline {depth}, thousand per second", {}).setdefault(name, []).append(rate)
    for count in (100_000, 1_000_000):
        with supervised_servers() as servers:
            rows[f"Bytes per key, {count:,} keys"] = {name: [bytes_per_key(server, count)] for name, server in servers.items()}
    text = caption(f"python3 -m benches.cluster.overhead --runs {options.runs}", with_peers=False)
    text += " Rates are medians.\n\n| | Standalone | Cluster mode | Ratio |\n|---|--:|--:|--:|\n"
    for row, by_name in rows.items():
        standalone, cluster = (statistics.median(by_name[name]) for name in FLAGS)
        text += f"| {row} | {standalone:,.0f} | {cluster:,.0f} | {cluster / standalone:.2f} |\n"
    print(text)


if __name__ == "__main__":
    main()
