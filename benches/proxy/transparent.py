"""Measures `vedette proxy --mode transparent` against its targets.

    python3 -m benches.proxy.transparent [--before BINARY] [--only PART ...] [--runs 5] [--seconds 0.5]

group    the request rate beside HAProxy in TCP mode and the relay, in front of the same master
mixed    the same for pipelines of reads and writes, and the bytes that the proxy adds to the replication stream
scripts  the duration of a pipeline of scripts that only read, beside the server and proxy of --before
multi    the bytes that a transaction with a large read replicates
connect  the master's CPU time when each request has its own connection, beside direct clients
cluster  the request rate on three shards, beside nutcracker in front of three groups
pause    the longest pause of a proxied and of a direct client in the same failover
cpu      the server's CPU time per direct request, beside the binary of --before
memory   the proxy's memory with idle clients that have each written a key

Needs `apt-get install haproxy nutcracker`. Every proxy gets one thread, because nutcracker has no more. Fails if a target
is missed.
"""

import argparse
import contextlib
import itertools
import os
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benches.lib.clusters import SLOT_COUNT, Layout, VedetteCluster, poll
from benches.lib.data_server import (
    caption,
    closed_load,
    in_turns,
    processor_seconds,
    table,
)
from benches.lib.local import Connection, LocalFleet, ask, free_ports, info
from tests.lab.fleet import GROUP
from tests.lab.programs import VEDETTE, build_vedette
from tests.lab.resp import ReplyError, encode, wait_for

TESTS = ("SET", "GET")
# Reads per write, and writes per pipeline: a cache with a counter, and the worst case.
MIXES = ((10, 3), (1, 8))
# The least ratio to HAProxy, by the size of a read and by the length of a pipeline.
READ_TARGETS = {100: 0.85, 1_000: 0.85, 10_000: 0.8, 100_000: 0.8}
PIPELINE_TARGETS = {1: 0.9, 16: 0.95}
READ_SCRIPT = "return redis.call('get', KEYS[1])"
IDLE_CLIENTS = 10_000
SERVER_FLAGS = ("--appendonly", "no", "--maxclients", str(IDLE_CLIENTS + 100))
TRANSPARENT = ("--mode", "transparent", "--threads", "1")
HAPROXY = """\
global
  nbthread 1
  maxconn 1000
listen master
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
  bind 127.0.0.1:{port}
  server master 127.0.0.1:{master}
"""
NUTCRACKER = """\
shards:
  listen: 127.0.0.1:{port}
  redis: true
  hash: murmur
  distribution: modula
  servers:
"""


class Results:
    def __init__(self):
        self.rows, self.missed = [], []

    def add(self, name, ours, others, result, target, is_met):
        """`others` holds the values of each system that `ours` is compared with."""
        compared = "; ".join(f"{other} {cell(values)}" for other, values in others.items())
        self.rows.append([name, cell(ours), compared, result])
        if not is_met:
            self.missed.append(f"{name} ({target})")
        print(" | ".join(self.rows[-1]), flush=True)


def cell(values):
    median, low, high = (float(f"{value:.3g}") for value in (statistics.median(values), min(values), max(values)))
    return f"{median:g} ({low:g} to {high:g})" if len(values) > 1 else f"{median:g}"


def paired_ratio(ours, theirs):
    """Adjacent rounds are compared, because the speed of the machine drifts."""
    return statistics.median(one / other for one, other in zip(ours, theirs, strict=True))


def ratio_of_medians(ours: list[float], theirs: list[float]) -> float:
    return statistics.median(ours) / statistics.median(theirs)


def find_peer(name):
    path = shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin")
    return path or sys.exit(f"{name} is missing: apt-get install {name}")


def version(name, flag):
    output = subprocess.run([find_peer(name), flag], capture_output=True, text=True, check=True)
    return re.search(r"\d+\.\d+\.\d+", output.stdout + output.stderr)[0]


@contextlib.contextmanager
def serving(argv, port, config=""):
    """Runs a proxy in a directory that has the file `config`. Yields its port and pid."""
    with tempfile.TemporaryDirectory(prefix="proxy-") as home, open(Path(home, "log"), "wb") as log:
        Path(home, "config").write_text(config)
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=home) as process:
            try:
                wait_for(f"{argv[0]} serves", lambda: ask(port, "DEL", "probe", timeout=5) == 0, 30)
                yield port, process.pid
            except Exception:
                print(Path(home, "log").read_text(), file=sys.stderr)
                raise
            finally:
                process.kill()


def vedette_proxy(name, fleet, *flags, program=VEDETTE):
    (port,), sentinels = free_ports(1), ",".join(f"127.0.0.1:{port}" for port in fleet.sentinel_ports)
    return serving([program, "proxy", name, "--listen", f"127.0.0.1:{port}", "--sentinel", sentinels, *flags], port)


def haproxy(master):
    (port,) = free_ports(1)
    return serving([find_peer("haproxy"), "-db", "-f", "config"], port, HAPROXY.format(port=port, master=master))


def nutcracker(masters):
    port, stats = free_ports(2)
    config = NUTCRACKER.format(port=port) + "".join(f"    - 127.0.0.1:{master}:1\n" for master in masters)
    return serving([find_peer("nutcracker"), "-c", "config", "-a", "127.0.0.1", "-s", str(stats)], port, config)


def one_group(replicas, program=VEDETTE):
    """Its name is `shard-1`."""
    layout = Layout(ranges=((0, SLOT_COUNT - 1),), replicas=replicas, flags=SERVER_FLAGS, is_cluster=False)
    return VedetteCluster(program, layout)


def warm_up(ports, test, pipeline, seconds):
    """Returns the number of requests that take the slowest system about `seconds`."""
    requests = 1000 * pipeline
    for _ in range(2):
        requests = max(1000, int(seconds * min(closed_load(port, test, pipeline, requests) for port in ports)))
    return requests


def offset(port: int) -> int:
    return int(info(port, "replication").get("master_repl_offset", -1))


def wait_for_replicas(fleets):
    """Otherwise they would apply the writes of one round during the next."""
    ends = {replica: offset(master) for fleet in fleets for master, *replicas in fleet.shards for replica in replicas}
    if not poll(lambda: all(offset(replica) >= end for replica, end in ends.items()), 60):
        raise TimeoutError("the replicas did not catch up within 60 s")


def compare_rates(title, fleets, proxies, targets, options, results):
    """The first of `proxies` is ours. `targets` has its least ratio to the second, by the length of the pipeline."""
    with contextlib.ExitStack() as stack:
        ports = {name: stack.enter_context(proxy)[0] for name, proxy in proxies.items()}
        for (pipeline, target), test in itertools.product(targets.items(), TESTS):
            requests = warm_up(ports.values(), test, pipeline, options.seconds)
            rates = {name: [] for name in ports}
            for run in range(options.runs):
                for name in in_turns(ports, run):
                    wait_for_replicas(fleets)
                    rates[name].append(closed_load(ports[name], test, pipeline, requests) / 1000)
            ours = rates.pop("transparent")
            ratio = ratio_of_medians(ours, next(iter(rates.values())))
            name = f"{title}: `{test}`, pipeline {pipeline}, thousand per second"
            results.add(name, ours, rates, f"{ratio:.2f}", f"at least {target}", ratio >= target)


def group(options, results):
    for replicas in options.replicas:
        with one_group(replicas) as fleet:
            proxies = {
                "transparent": vedette_proxy("shard-1", fleet, *TRANSPARENT),
                "HAProxy": haproxy(fleet.data_ports[0]),
                "relay": vedette_proxy("shard-1", fleet),
            }
            compare_rates(f"Group, {replicas} replicas", [fleet], proxies, PIPELINE_TARGETS, options, results)


def mixed(options: argparse.Namespace, results: Results) -> None:
    with one_group(1) as fleet, contextlib.ExitStack() as stack:
        master = fleet.data_ports[0]
        proxies = {"transparent": vedette_proxy("shard-1", fleet, *TRANSPARENT), "HAProxy": haproxy(master)}
        ports = {name: stack.enter_context(proxy)[0] for name, proxy in proxies.items()}
        added = []
        for (reads, pipeline), (size, target) in itertools.product(MIXES, READ_TARGETS.items()):
            ask(master, "SET", "page", "p" * size)
            test, batch = f"{reads}_GET_AND_INCR", 50 * pipeline
            slowest = min(closed_load(port, test, pipeline, 4 * batch) for port in ports.values())
            writes = batch * max(2, round(options.seconds * slowest / batch))
            rates: dict[str, list[float]] = {name: [] for name in ports}
            replicated = dict.fromkeys(ports, 0)
            for run in range(options.runs):
                for name in in_turns(ports, run):
                    wait_for_replicas([fleet])
                    before = offset(master)
                    rates[name].append(closed_load(ports[name], test, pipeline, writes) * (reads + 1) / 1000)
                    replicated[name] += offset(master) - before
            added.append((replicated["transparent"] - replicated["HAProxy"]) / (writes * options.runs))
            ours = rates.pop("transparent")
            ratio = ratio_of_medians(ours, rates["HAProxy"])
            title = f"Pipelines of {pipeline} times {reads} `GET` of {size:,} B and an `INCR`, thousand per second"
            results.add(title, ours, rates, f"{ratio:.2f}", f"at least {target}", ratio >= target)
        title = "Bytes that those pipelines replicate per write, above HAProxy"
        results.add(title, added, {}, f"{max(added):.0f} at worst", "at most 300", max(added) <= 300)


def script_pipeline_ms(port: int, scripts: int, value: str, seconds: float) -> float:
    """The mean duration of one client's pipeline of scripts that return `value`."""
    request = encode("EVAL", READ_SCRIPT, "1", "page") * scripts
    expected = f"${len(value)}\r\n{value}\r\n".encode() * scripts
    with contextlib.closing(Connection(port, 30)) as client:
        began, count = time.monotonic(), 0
        while count == 0 or time.monotonic() < began + seconds:
            client.socket.sendall(request)
            if client.file.read(len(expected)) != expected:
                raise RuntimeError("a script did not return the value")
            count += 1
        return 1000 * (time.monotonic() - began) / count


def scripts(options: argparse.Namespace, results: Results) -> None:
    """Without --before, the comparison is this release with a limit at which no script waits."""
    before = os.path.abspath(options.before) if options.before else VEDETTE
    other, flags = ("before", ()) if options.before else ("without waiting", ("--recorded-read-bytes", str(2**20)))
    with (
        one_group(1) as fleet,
        one_group(1, before) as other_fleet,
        vedette_proxy("shard-1", fleet, *TRANSPARENT) as (port, _pid),
        vedette_proxy("shard-1", other_fleet, *TRANSPARENT, *flags, program=before) as (other_port, _other_pid),
    ):
        ports, value = {"transparent": port, other: other_port}, "p" * 1000
        times: dict[str, list[float]] = {name: [] for name in ports}
        for each in ports.values():
            ask(each, "SET", "page", value)
        for run in range(options.runs):
            for name in in_turns(ports, run):
                times[name].append(script_pipeline_ms(ports[name], 100, value, options.seconds))
    ours = times.pop("transparent")
    ratio = ratio_of_medians(ours, times[other])
    title = "A pipeline of 100 `EVAL` that only read 1,000 B, ms"
    results.add(title, ours, times, f"{ratio:.2f}", "at most 1.1", ratio <= 1.1)


def multi(options: argparse.Namespace, results: Results) -> None:
    transaction, count = (("MULTI",), ("GET", "page"), ("EXPIRE", "page", "3600"), ("EXEC",)), 100
    with one_group(1) as fleet, contextlib.ExitStack() as stack:
        master = fleet.data_ports[0]
        proxies = {"transparent": vedette_proxy("shard-1", fleet, *TRANSPARENT), "HAProxy": haproxy(master)}
        ports = {name: stack.enter_context(proxy)[0] for name, proxy in proxies.items()}
        value = "p" * 50_000
        ask(master, "SET", "page", value)
        replicated: dict[str, list[float]] = {name: [] for name in ports}
        for run in range(options.runs):
            for name in in_turns(ports, run):
                with contextlib.closing(Connection(ports[name], 30)) as client:
                    before = offset(master)
                    for _ in range(count):
                        client.socket.sendall(b"".join(encode(*words) for words in transaction))
                        if [client.reply() for _ in transaction][-1] != [value, 1]:
                            raise RuntimeError("a transaction did not return the value")
                    replicated[name].append((offset(master) - before) / count)
    ours = replicated.pop("transparent")
    median = statistics.median(ours)
    title = "Bytes replicated by `MULTI`, `GET` of 50,000 B, `EXPIRE`, `EXEC`"
    results.add(title, ours, replicated, f"{median:.0f}", "at most 500", median <= 500)


def connect(options: argparse.Namespace, results: Results) -> None:
    requests = int(1000 * options.seconds)
    with one_group(2) as fleet, vedette_proxy("shard-1", fleet, *TRANSPARENT) as (proxy, _pid):
        ports, master = {"proxied": proxy, "direct": fleet.data_ports[0]}, fleet.processes[fleet.data_ports[0]]
        for command in (("SET", "key", "value"), ("GET", "key")):
            costs: dict[str, list[float]] = {name: [] for name in ports}
            for run in range(options.runs):
                for name in in_turns(ports, run):
                    began = processor_seconds(master)
                    for _ in range(requests):
                        ask(ports[name], *command)
                    costs[name].append((processor_seconds(master) - began) * 1e6 / requests)
            ours = costs.pop("proxied")
            ratio = paired_ratio(ours, costs["direct"])
            title = f"The master's CPU with a connection per `{command[0]}`, µs"
            results.add(title, ours, costs, f"{ratio:.2f}", "at most 1.3", ratio <= 1.3)


def cluster(options, results):
    for replicas in options.replicas:
        # nutcracker has its own hashing, so its servers cannot be in cluster mode.
        with (
            VedetteCluster(VEDETTE, Layout(replicas=replicas, flags=SERVER_FLAGS)) as shards,
            VedetteCluster(VEDETTE, Layout(replicas=replicas, flags=SERVER_FLAGS, is_cluster=False)) as groups,
        ):
            proxies = {
                "transparent": vedette_proxy("mycluster", shards, *TRANSPARENT),
                "nutcracker": nutcracker(shard[0] for shard in groups.shards),
            }
            compare_rates(f"3 shards, {replicas} replicas each", [shards, groups], proxies, {16: 1.0}, options, results)


def write_through_proxy(port, acknowledged, stop):
    """Has no error handling: an error, a closed connection or a wrong count fails the benchmark."""
    with contextlib.closing(Connection(port, 30)) as client:
        client.call("DEL", "proxied")
        while not stop.wait(0.001):
            if (count := client.call("INCR", "proxied")) != len(acknowledged) + 1:
                raise RuntimeError(f"INCR number {len(acknowledged) + 1} returned {count}")
            acknowledged.append(time.monotonic())


def write_directly(fleet, acknowledged, stop):
    """Asks the sentinels again 5 ms after each failure, like the client of python3 -m benches.failover.outage."""
    while not stop.wait(0.005):
        if master := fleet.published_port():
            with contextlib.suppress(OSError, ReplyError), contextlib.closing(Connection(master, 1)) as client:
                while not stop.wait(0.001):
                    client.call("INCR", "direct")
                    acknowledged.append(time.monotonic())


def longest_pauses_ms(fleet, port, fault):
    """Of a proxied and a direct client, while `fault` replaces the master."""
    stop, times, old = threading.Event(), ([], []), fleet.published_port()
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write_through_proxy, port, times[0], stop), pool.submit(write_directly, fleet, times[1], stop)]

        def wait_for_writes():
            since = time.monotonic() + 0.3
            wait_for("both clients write", lambda: writers[0].done() or all(each and each[-1] > since for each in times), 60)

        try:
            wait_for_writes()
            fault(fleet, old)
            wait_for("another server is master", lambda: fleet.published_port() not in (None, old), 60)
            wait_for_writes()
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    return [1000 * max(later - earlier for earlier, later in itertools.pairwise(each)) for each in times]


def switch_over(fleet, _master):
    wait_for("the switchover starts", lambda: ask(fleet.sentinel_ports[0], "SENTINEL", "FAILOVER", GROUP, timeout=10), 30)


def kill(fleet, master):
    fleet.process_at(master).kill()


def pause(options, results):
    for title, fault in (("a switchover", switch_over), ("kill -9", kill)):
        pauses = []
        for _ in range(options.runs):
            with (
                LocalFleet(vedette=True, bundled=True, down_after_ms=1000, durability="sync") as fleet,
                vedette_proxy(GROUP, fleet, *TRANSPARENT) as (port, _pid),
            ):
                pauses.append(longest_pauses_ms(fleet, port, fault))
        ours, direct = zip(*pauses, strict=True)
        worst = max(proxied - other for proxied, other in pauses)
        name = f"Longest pause for {title} in `sync`, ms"
        results.add(name, ours, {"direct client": direct}, f"{worst:+.0f} ms at worst", "at most +50 ms", worst <= 50)


def cpu(options, results):
    with one_group(0) as now, one_group(0, os.path.abspath(options.before)) as before:
        fleets = {"now": now, "before": before}
        for pipeline, test in itertools.product((1, 16), TESTS):
            # A difference of 2% shows only in many short rounds.
            requests = warm_up([now.data_ports[0], before.data_ports[0]], test, pipeline, options.seconds / 4)
            costs = {name: [] for name in fleets}
            for run in range(10 * options.runs):
                for name in in_turns(fleets, run):
                    (port,), processes = fleets[name].data_ports, fleets[name].processes
                    began = processor_seconds(processes[port])
                    closed_load(port, test, pipeline, requests)
                    costs[name].append((processor_seconds(processes[port]) - began) * 1e6 / requests)
            ours = costs.pop("now")
            ratio = paired_ratio(ours, costs["before"])
            name = f"Server CPU without a proxy: `{test}`, pipeline {pipeline}, µs"
            results.add(name, ours, costs, f"{ratio:.3f}", "at most 1.02", ratio <= 1.02)


def memory(_options, results):
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    # The proxy has 2 descriptors per client. If the limit allows fewer clients, the result is scaled up.
    count = min(IDLE_CLIENTS, limit // 2 - 100)
    with (
        one_group(0) as fleet,
        vedette_proxy("shard-1", fleet, *TRANSPARENT) as (port, pid),
        contextlib.ExitStack() as clients,
    ):
        for number in range(count):
            clients.enter_context(contextlib.closing(Connection(port, 30))).call("SET", f"idle:{number}", "v")
        time.sleep(5)
        megabytes = int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) * 1024 / 1e6
    scaled = megabytes * IDLE_CLIENTS / count
    name = f"Resident memory with {count:,} idle clients, MB"
    results.add(name, [megabytes], {}, f"{scaled:.0f} MB per {IDLE_CLIENTS:,}", "at most 100 MB", scaled <= 100)


PARTS = {part.__name__: part for part in (group, mixed, scripts, multi, connect, cluster, pause, cpu, memory)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--before", metavar="BINARY", help="an earlier optimized build")
    parser.add_argument("--only", nargs="+", choices=PARTS, metavar="PART")
    parser.add_argument("--replicas", type=int, nargs="+", default=[0, 2], help="per master, for the rates")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of one round")
    options = parser.parse_args()
    parts = options.only or [part for part in PARTS if options.before or part != "cpu"]
    if options.runs < 1 or options.seconds <= 0:
        parser.error("--runs and --seconds must be positive")
    if ("cpu" in parts or options.before) and not os.access(options.before or "", os.X_OK):
        parser.error("--before needs an executable file, and the part cpu needs --before")
    peers = [f"HAProxy {version('haproxy', '-v')}"] if {"group", "mixed", "multi"} & set(parts) else []
    peers += [f"nutcracker {version('nutcracker', '-V')}"] if "cluster" in parts else []
    build_vedette(examples=True)
    results = Results()
    for part in parts:
        PARTS[part](options, results)
    before = " --before BINARY" if options.before else ""
    text = caption(f"python3 -m benches.proxy.transparent{before} --runs {options.runs} --seconds {options.seconds}", with_peers=False)
    text = ", ".join([text.removesuffix("."), *peers]) + "."
    text += table(["", "Vedette", "Compared with", "Result"], results.rows)
    print(text)
    if results.missed:
        sys.exit("missed: " + "; ".join(results.missed))


if __name__ == "__main__":
    main()
