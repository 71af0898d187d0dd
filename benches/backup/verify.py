"""Measures `vedette verify` on a master with two replicas, while a client reads and writes.

    python3 -m benches.backup.verify [--keys 1000000] [--runs 7] [--rate 5000]

One replica starts with one changed byte, which must be found and repaired. The client's p99 is then measured with and
without a verification, alternating. Fails on a wrong result, or if the ratio of the medians is above 2.
VEDETTE_BIN=path skips the build.
"""

import argparse
import gc
import json
import random
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from benches.lib.data_server import caption, table
from benches.lib.local import Connection, LocalFleet, ask, info
from tests.lab.fleet import GROUP
from tests.lab.programs import VEDETTE, build_vedette
from tests.lab.resp import wait_for

RATIO_MAX = 2
BASELINE_SECONDS = 4
FILL = "for n = ARGV[1], ARGV[2] do redis.call('SET', 'key:' .. n, string.rep('v', 64)) end"


def relay_with_fault(listener, master):
    """Forwards one replication link, and changes each `~` to `^`."""
    with listener.accept()[0] as down, socket.create_connection(("127.0.0.1", master)) as up:
        while True:
            for source in select.select([down, up], [], [])[0]:
                data = source.recv(65536)
                if not data:
                    return
                (up if source is down else down).sendall(data.replace(b"~", b"^"))


def follow(replica, port):
    ask(replica, "REPLICAOF", "127.0.0.1", port, timeout=10)
    wait_for("the link is up", lambda: info(replica, "replication").get("master_link_status") == "up", 30)


class DivergedFleet(LocalFleet):
    """Changes the byte before the first sentinel starts, because a supervised server refuses REPLICAOF."""

    def start_sentinels(self):
        master, replica = self.data_ports[:2]
        with socket.create_server(("127.0.0.1", 0)) as listener:
            threading.Thread(target=relay_with_fault, args=(listener, master), daemon=True).start()
            follow(replica, listener.getsockname()[1])
            ask(master, "SET", "changed", "one~byte", timeout=10)
            wait_for("the changed byte arrives", lambda: ask(replica, "GET", "changed") == "one^byte", 30)
            follow(replica, master)
        super().start_sentinels()


def p99_while(client, options, is_running):
    """In milliseconds. Half the requests are writes, and a fifth of those change one hot key."""
    latencies = []
    while len(latencies) < 100 or is_running():
        # Random gaps keep the requests from synchronizing with the server's slices.
        time.sleep(random.expovariate(options.rate))
        key, draw = f"key:{random.randrange(options.keys)}", random.random()
        request = ("GET", key) if draw < 0.5 else ("SET", key, f"{draw:64}") if draw < 0.9 else ("INCR", "hot")
        began = time.perf_counter()
        client.call(*request)
        latencies.append((time.perf_counter() - began) * 1000)
    return statistics.quantiles(latencies, n=100)[-1]


def baseline(client, options):
    until = time.monotonic() + BASELINE_SECONDS
    return p99_while(client, options, lambda: time.monotonic() < until)


def verify(fleet, client, options, status, *flags):
    """Returns the report, the client's p99 and the duration."""
    argv = [VEDETTE, "verify", GROUP, "--json", "--sentinel", f"127.0.0.1:{fleet.sentinel_ports[0]}", *flags]
    began = time.monotonic()
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, cwd=fleet.dir) as process:
            p99 = p99_while(client, options, lambda: process.poll() is None)
        output.seek(0)
        if process.returncode != status:
            sys.exit(f"expected exit status {status}, got {process.returncode}: {output.read()}")
        return json.load(output), p99, time.monotonic() - began


def measure(fleet, options):
    client = Connection(fleet.data_ports[0], 60)
    for first in range(0, options.keys, 10000):
        client.call("EVAL", FILL, 0, first, min(first + 10000, options.keys) - 1)
        client.call("WAIT", 2, 30000)
    report, _, seconds = verify(fleet, client, options, 1)
    found = [(it["address"], key["key"]) for it in report["groups"][0]["replicas"] for key in it["differences"]]
    if found != [(f"127.0.0.1:{fleet.data_ports[1]}", "changed")]:
        sys.exit(f"expected only the changed key, got {found}")
    print(f"found the changed byte in {seconds:.1f} s", flush=True)
    verify(fleet, client, options, 0, "--repair")
    runs = []
    for run in range(options.runs):
        without = baseline(client, options)
        _, during, seconds = verify(fleet, client, options, 0)
        print(f"run {run + 1}: p99 {without:.3f} ms without, {during:.3f} ms with, {seconds:.1f} s", flush=True)
        runs.append((without, during, seconds))
    return zip(*runs, strict=True)


def cell(values, unit):
    return f"{statistics.median(values):.2f} {unit} ({min(values):.2f} to {max(values):.2f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1000000)
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--rate", type=int, default=5000, help="upper limit of requests per second")
    options = parser.parse_args()
    if min(options.keys, options.runs, options.rate) < 1:
        parser.error("--keys, --runs and --rate must be at least 1")
    build_vedette()
    gc.disable()
    with DivergedFleet(vedette=True, bundled=True, down_after_ms=5000) as fleet:
        without, during, seconds = measure(fleet, options)
    ratio = statistics.median(during) / statistics.median(without)
    command = f"python3 -m benches.backup.verify --keys {options.keys} --runs {options.runs} --rate {options.rate}"
    text = caption(command, with_peers=False) + table(
        ["p99 without verify", "p99 with verify", "ratio", "verify takes"],
        [[cell(without, "ms"), cell(during, "ms"), f"{ratio:.2f}", cell(seconds, "s")]],
    )
    print(text)
    if ratio > RATIO_MAX:
        sys.exit(f"the ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()
