"""Requests a second of `vedette server` beside Redis 8.8 and Valkey 9.1: the tests of redis-benchmark.

    python3 -m benches.server.throughput [--runs 15] [--requests 200000] [--io-threads 1] [--only TEST] [--installed]

The servers run at the same time but are driven one after the other, alternating, so that a noisy minute of the machine
meets all. Beside them runs a bare epoll server that answers +OK: what it costs is the kernel's share. The client is closed_load.rs,
which takes less than the servers do; redis-benchmark itself (`--client`) ends near a million requests a second.

With `--installed`, each server is the master of two replicas under three sentinels, and all have an AOF, as after `vedette init`.
A round then lasts until both replicas have applied its writes. The CPU time is that of all three servers, with their AOF rewrites.
"""

import argparse
import contextlib
import csv
import statistics
import subprocess
import time

from benches.lib.cost import select_both_peers
from benches.lib.data_server import DataServer, caption, closed_load, example, in_turns, processor_seconds
from benches.lib.local import ask, data_servers, free_ports
from tests.lab.resp import wait_for
from benches.lib.installed import InstalledGroup, installed_groups
from tests.lab.programs import build_vedette

# Each with what fills the keys that it takes from.
TESTS = {"SET": None, "GET": "SET", "INCR": None, "LPUSH": None, "LPOP": "LPUSH", "HSET": None, "SADD": None, "ZADD": None,
         "SPOP": "SADD", "MSET": None, "LRANGE_100": "LPUSH"}
PIPELINES = [1, 16]
# The answer to LRANGE_100 is a hundred strings of 64 bytes: there the floor sends as much.
LONG = {"LRANGE_100": 7100}


def redis_benchmark(port, test, pipeline, requests):
    done = subprocess.run(
        ["redis-benchmark", "-p", str(port), "-t", test.lower(), "-n", str(requests), "-P", str(pipeline),
         "-c", "50", "-d", "64", "-r", "100000", "--csv"],
        capture_output=True, text=True, timeout=300)
    for row in csv.reader(done.stdout.splitlines()):
        if row and row[0].split(" ")[0] == test:
            return float(row[1])
    raise RuntimeError("redis-benchmark said: %s %s" % (done.stdout, done.stderr))


CLIENTS = {"closed_load": closed_load, "redis-benchmark": redis_benchmark}


class Floor:
    """The bare epoll server, from `with` to its end; its answer is +OK, or a string of so many bytes."""

    def __init__(self, *answer_bytes):
        (self.port,) = free_ports(1)
        self.process = subprocess.Popen([example("echo_server"), *map(str, (self.port, *answer_bytes))])

    def __enter__(self):
        wait_for("the floor answers", lambda: ask(self.port, "PING"), 15)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def measure(server, client, test, pipeline, requests):
    """Requests a second, and microseconds of the server's processor time for each."""
    if not isinstance(server, Floor):
        server.call("FLUSHALL", "SYNC")
        if TESTS[test]:
            client(server.port, TESTS[test], 16, requests)
    if isinstance(server, InstalledGroup):
        return measure_group(server, client, test, pipeline, requests)
    before = processor_seconds(server.process)
    rate = client(server.port, test, pipeline, requests)
    return rate, (processor_seconds(server.process) - before) * 1e6 / requests


def measure_group(group, client, test, pipeline, requests):
    group.wait_for_replicas()
    group.wait_for_rewrites()
    before = sum(group.cpu_seconds())
    seconds = requests / client(group.port, test, pipeline, requests)
    answered = time.monotonic()
    group.wait_for_replicas()
    seconds += time.monotonic() - answered
    # A rewrite that went on would slow down the next system.
    group.wait_for_rewrites()
    return requests / seconds, (sum(group.cpu_seconds()) - before) * 1e6 / requests


def spread(found, programs, pipeline):
    """How much the result depends on the round, and what the client and the kernel allow at most."""
    rows = [rates for (_, depth), rates in found.items() if depth == pipeline]
    ours, *peers = programs
    rounds = [statistics.geometric_mean(rates[ours][run] / max(rates[peer][run] for peer in peers) for rates in rows)
              for run in range(len(rows[0][ours]))]
    floor = statistics.geometric_mean(
        statistics.median(rates["floor"]) / max(statistics.median(rates[peer]) for peer in peers) for rates in rows)
    return "Pipeline %d: single rounds give %.2f to %.2f of the best rate, and the floor reaches %.2f.\n" % (
        pipeline, min(rounds), max(rounds), floor)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--requests", type=int, default=200000, help="per run without pipeline; four times as many with")
    parser.add_argument("--io-threads", type=int, default=1, help="of each server")
    parser.add_argument("--only", choices=TESTS, action="append")
    parser.add_argument("--pipeline", type=int, choices=PIPELINES, action="append")
    parser.add_argument("--client", choices=CLIENTS, default="closed_load")
    parser.add_argument("--installed", action="store_true", help="measure masters with two replicas, an AOF and sentinels")
    options = parser.parse_args()
    select_both_peers()
    build_vedette(examples=True)
    programs, found, processor = data_servers(), {}, {}
    with contextlib.ExitStack() as running:
        flags = ("--io-threads", str(options.io_threads))
        if options.installed:
            servers = installed_groups(running, *flags)
        else:
            servers = {name: running.enter_context(DataServer(name, *flags)) for name in programs}
        floor = running.enter_context(Floor())
        long_floors = {test: running.enter_context(Floor(length)) for test, length in LONG.items()}
        for run in range(options.runs):
            for pipeline in options.pipeline or PIPELINES:
                for test in options.only or TESTS:
                    # Its answers are a hundred times as long.
                    requests = options.requests * (4 if pipeline > 1 and test != "LRANGE_100" else 1)
                    servers["floor"] = long_floors.get(test, floor)
                    for name in in_turns(servers, run):
                        rate, spent = measure(servers[name], CLIENTS[options.client], test, pipeline, requests)
                        processor.setdefault((test, pipeline), {}).setdefault(name, []).append(spent)
                        found.setdefault((test, pipeline), {}).setdefault(name, []).append(rate)
                        print("run %d  -P %-2d %s %-13s %9.0f/s" % (run + 1, pipeline, test, name, rate), flush=True)

    text = caption("python3 -m benches.server.throughput --runs %d --requests %d --io-threads %d --client %s%s" % (
        options.runs, options.requests, options.io_threads, options.client, " --installed" * options.installed)) + "\n"
    text += "Medians, 50 clients, 64-byte values: thousand requests a second, and microseconds of the server's processor time for each,\n"
    text += "which other load moves less. The floor is a bare epoll server that gives the same answer to everything, of the same length.\n\n"
    text += "| | %s | of the best | µs: %s | floor | of the least | of the floor |\n" % (" | ".join(programs), " | ".join(programs))
    text += "|" + "---|" * (2 * len(programs) + 5) + "\n"
    ratios = {}
    for (test, pipeline), rates in found.items():
        rates = [statistics.median(rates[name]) for name in programs]
        spent = [statistics.median(processor[test, pipeline][name]) for name in servers]
        compared = (rates[0] / max(rates[1:]), spent[0] / min(spent[1:-1]), spent[0] / spent[-1])
        ratios.setdefault(pipeline, []).append(compared)
        text += "| %s, pipeline %d | %s | %.2f | %s | %.2f | %.2f |\n" % (
            test, pipeline, " | ".join("%.0f" % (rate / 1000) for rate in rates), compared[0],
            " | ".join("%.2f" % one for one in spent), *compared[1:])
    text += "\nGeometric means: " + "; ".join(
        "pipeline %d: %.2f of the best rate, %.2f of the least processor time, %.2f of the floor's" % (
            (pipeline,) + tuple(map(statistics.geometric_mean, zip(*compared))))
        for pipeline, compared in ratios.items()) + ".\n"
    text += "".join(spread(found, programs, pipeline) for pipeline in ratios)
    print(text)


if __name__ == "__main__":
    main()
