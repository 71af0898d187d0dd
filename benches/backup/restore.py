"""Measures `vedette restore` into one server, against Redis and Valkey starting from the same RDB file.

    python3 -m benches.backup.restore [--megabytes 1000] [--value-bytes 200] [--runs 3] [--written-by-redis]
    python3 -m benches.backup.restore --partial 100 [--megabytes 1000] [--value-bytes 200] [--runs 3] [--rate 2000]

The file has strings with random values, and is in the page cache. A restore is timed from the start of the command to
its exit, into a fresh supervised server with an append-only file. A peer is timed from its start to its first PONG.
The systems alternate. Fails on wrong data, or if the ratio of the medians against Redis is above 1.5.
Vedette writes the file, as for a backup. A file written by Redis has a newer version, which Valkey cannot read and
which the restore must convert for the append-only file.

--partial instead restores that many deleted keys with --match, from a backup of all the data, into a master with two
replicas and append-only files. A client reads and writes meanwhile, and periods with and without a restore alternate.
Disk bytes are what the three servers have written to files, less the client's writes at their cost in the other period.
Fails on wrong data, if the ratio of the median p99s is above 2, or if one restore writes 10 MB.

VEDETTE_BIN=path skips the build.
"""

import argparse
import gc
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import NamedTuple

from benches.lib.data_server import DataServer, Figures, caption, in_turns, table
from benches.lib.local import Connection, LocalFleet, ask, info
from tests.lab.fleet import GROUP
from tests.lab.machines import Machine
from tests.lab.programs import PEERS, VEDETTE, build_vedette, peer_version, select_peer
from tests.lab.resp import wait_for

RATIO_MAX = 1.5
BATCH_KEYS = 1000
# The type, the key and two lengths.
RDB_BYTES_PER_KEY = 18
ROW = "seconds"
P99_RATIO_MAX = 2
DISK_BYTES_MAX = 10**7
BASELINE_SECONDS = 5
# Equal to the interval of the servers' fsync, after which the kernel has counted every write.
SETTLE_SECONDS = 1
FILL = """for n = ARGV[1], ARGV[2] do
    local value = string.rep(redis.sha1hex(n), ARGV[3] / 40 + 1)
    redis.call('SET', string.format('key:%010d', n), string.sub(value, 1, ARGV[3]))
end"""


class SingleServer(LocalFleet):
    """One bundled master without replicas, and three sentinels."""

    replica_count = 0

    def start(self) -> None:
        port, self.data_arguments = self.data_ports[0], ("--appendonly", "yes")
        self.start_servers()
        self.await_replication()
        self.start_sentinels()
        wait_for("the master has a lease", lambda: info(port, "vedette").get("vedette_vouched") == "yes", 60)
        wait_for("the master takes writes", lambda: ask(port, "SET", "old", 1) == "OK", 60)
        # The sentinels agree on a feature level shortly after their first election.
        time.sleep(2)


class DurableGroup(LocalFleet):
    """Has append-only files. It neither compresses nor starts a rewrite, so files are as large as the data."""

    def directives_of(self, _server: Machine) -> list[str]:
        return ["appendonly yes", "auto-aof-rewrite-percentage 0", "rdbcompression no"]

    def disk_bytes(self) -> int:
        """What the servers have written to storage so far, including files that they have removed since."""
        total = 0
        for port in self.data_ports:
            with open(f"/proc/{self.process_at(port).pid}/io") as file:
                total += next(int(line.split()[1]) for line in file if line.startswith("write_bytes:"))
        return total


class Period(NamedTuple):
    p99_ms: float
    longest_ms: float
    seconds: float
    writes: int
    disk_bytes: int


def create_file(writer: str, path: str, keys: int, value_bytes: int) -> dict[str, str]:
    """Returns a sample of the data."""
    generator, sample = random.Random(1), {}
    with DataServer(writer, "--dir", os.path.dirname(path)) as server:
        for first in range(0, keys, BATCH_KEYS):
            words = []
            for number in range(first, min(first + BATCH_KEYS, keys)):
                words += [f"key:{number:010}", generator.randbytes(value_bytes // 2 + 1).hex()[:value_bytes]]
            server.call("MSET", *words)
            sample[words[-2]] = words[-1]
        server.call("SAVE")
    return sample


def check(name: str, port: int, keys: int, sample: dict[str, str]) -> None:
    if ask(port, "DBSIZE", timeout=30) != keys or ask(port, "MGET", *sample, timeout=30) != list(sample.values()):
        sys.exit(f"{name} does not have the data of the file")


def time_restore(path: str, keys: int, sample: dict[str, str]) -> float:
    with SingleServer(vedette=True, bundled=True, down_after_ms=5000) as fleet:
        argv = [VEDETTE, "restore", GROUP, path, "--yes", "--sentinel", f"127.0.0.1:{fleet.sentinel_ports[0]}"]
        began = time.monotonic()
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        seconds = time.monotonic() - began
        if done.returncode != 0 or "not atomic" in done.stderr:
            sys.exit(f"the atomic restore failed: {done.stderr}")
        check("vedette", fleet.data_ports[0], keys, sample)
    return seconds


def time_start(peer: str, path: str, keys: int, sample: dict[str, str]) -> float:
    select_peer(peer)
    began = time.monotonic()
    with DataServer("redis-server", "--dir", os.path.dirname(path)) as server:
        seconds = time.monotonic() - began
        check(peer, server.port, keys, sample)
    return seconds


def run_load(fleet: DurableGroup, keys: int, options: argparse.Namespace, is_running: Callable[[], bool]) -> Period:
    """Half the requests are writes. Each is timed from when it was due, so a pause counts for all that it delays."""
    client, value = Connection(fleet.data_ports[0], 120), "w" * options.value_bytes
    latencies, writes, bytes_before = [], 0, fleet.disk_bytes()
    began = due = time.perf_counter()
    while len(latencies) < 100 or is_running():
        due += random.expovariate(options.rate)
        if (early := due - time.perf_counter()) > 0:
            time.sleep(early)
            # A late wakeup is the client's delay, not the server's.
            due = time.perf_counter()
        key, is_write = f"key:{random.randrange(keys):010}", random.random() < 0.5
        client.call(*(("SET", key, value) if is_write else ("GET", key)))
        latencies.append((time.perf_counter() - due) * 1000)
        writes += is_write
    seconds = time.perf_counter() - began
    client.close()
    time.sleep(SETTLE_SECONDS)
    p99_ms = statistics.quantiles(latencies, n=100)[-1]
    return Period(p99_ms, max(latencies), seconds, writes, fleet.disk_bytes() - bytes_before)


def alternate_periods(fleet: DurableGroup, keys: int, options: argparse.Namespace) -> list[tuple[Period, Period]]:
    client, path = Connection(fleet.data_ports[0], 120), os.path.join(fleet.dir, "backup.rdb")
    sentinel = ["--sentinel", f"127.0.0.1:{fleet.sentinel_ports[0]}"]
    for first in range(0, keys, BATCH_KEYS):
        client.call("EVAL", FILL, 0, first, min(first + BATCH_KEYS, keys) - 1, options.value_bytes)
        client.call("WAIT", 2, 30000)
    lost = {f"lost:{number}": f"{number:0{options.value_bytes}}" for number in range(options.partial)}
    client.call("MSET", *(word for pair in lost.items() for word in pair))
    subprocess.run([VEDETTE, "backup", GROUP, "-o", path, *sentinel], stdin=subprocess.DEVNULL, check=True)
    # Writing back the data would disturb the first periods.
    os.sync()
    runs = []
    for run in range(options.runs):
        client.call("DEL", *lost)
        until = time.monotonic() + BASELINE_SECONDS
        without = run_load(fleet, keys, options, lambda until=until: time.monotonic() < until)
        argv = [VEDETTE, "restore", GROUP, path, "--match", "lost:*", "--yes", *sentinel]
        with tempfile.TemporaryFile("w+") as output:
            with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process:
                during = run_load(fleet, keys, options, lambda process=process: process.poll() is None)
            if process.returncode != 0:
                output.seek(0)
                sys.exit(f"the restore failed: {output.read()}")
        for port in fleet.data_ports:
            check(f"port {port}", port, keys + len(lost), lost)
        print(f"run {run + 1}: p99 {without.p99_ms:.3f} ms without, {during.p99_ms:.3f} ms with", flush=True)
        runs.append((without, during))
    return runs


def measure_partial(keys: int, options: argparse.Namespace) -> None:
    gc.disable()
    with DurableGroup(vedette=True, bundled=True, down_after_ms=5000) as fleet:
        runs = alternate_periods(fleet, keys, options)
    if not all(without.disk_bytes for without, _ in runs):
        sys.exit("the kernel counted no writes; set TMPDIR to a directory on a disk")
    own_bytes = [during.disk_bytes - during.writes * without.disk_bytes / without.writes for without, during in runs]
    columns = {
        "p99 without, ms": [without.p99_ms for without, _ in runs],
        "p99 with, ms": [during.p99_ms for _, during in runs],
        "longest wait with, ms": [during.longest_ms for _, during in runs],
        "restore takes, s": [during.seconds for _, during in runs],
        "disk, all, MB": [during.disk_bytes / 10**6 for _, during in runs],
        "disk, restore, MB": [count / 10**6 for count in own_bytes],
    }
    ratio = statistics.median(columns["p99 with, ms"]) / statistics.median(columns["p99 without, ms"])
    cells = [f"{statistics.median(it):.2f} ({min(it):.2f} to {max(it):.2f})" for it in columns.values()]
    command = f"python3 -m benches.backup.restore --partial {options.partial} --megabytes {options.megabytes}"
    command += f" --value-bytes {options.value_bytes} --runs {options.runs} --rate {options.rate}"
    print(caption(command, with_peers=False) + table([*columns, "ratio of p99s"], [[*cells, f"{ratio:.2f}"]]))
    if ratio > P99_RATIO_MAX:
        sys.exit(f"the ratio of the p99s is above {P99_RATIO_MAX}")
    if max(own_bytes) >= DISK_BYTES_MAX:
        sys.exit(f"a restore wrote {DISK_BYTES_MAX / 10**6:.0f} MB or more")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000, help="size of the RDB file")
    parser.add_argument("--value-bytes", type=int, default=200)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--written-by-redis", action="store_true")
    parser.add_argument("--partial", type=int, metavar="KEYS", help="restore only this many keys, under load")
    parser.add_argument("--rate", type=int, default=2000, help="requests per second of the load")
    options = parser.parse_args()
    if min(options.megabytes, options.value_bytes, options.runs, options.rate) < 1:
        parser.error("--megabytes, --value-bytes, --runs and --rate must be at least 1")
    if options.partial is not None and (options.partial < 1 or options.written_by_redis):
        parser.error("--partial must be at least 1, and excludes --written-by-redis")
    build_vedette()
    keys = max(1, options.megabytes * 10**6 // (options.value_bytes + RDB_BYTES_PER_KEY))
    if options.partial:
        measure_partial(keys, options)
        return
    writer, peers = ("redis-server", PEERS[:1]) if options.written_by_redis else ("vedette", PEERS)
    heads = ["`vedette restore`, s"]
    for peer in peers:
        select_peer(peer)
        heads.append(f"{peer_version()} starts, s")
    figures = Figures(["vedette", *peers])
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        path = os.path.join(directory, "dump.rdb")
        sample = create_file(writer, path, keys, options.value_bytes)
        size = f"{os.path.getsize(path) / 10**6:,.0f} MB, {keys:,} keys"
        for run in range(options.runs):
            for name in in_turns(figures.names, run):
                seconds = time_start(name, path, keys, sample) if name in peers else time_restore(path, keys, sample)
                figures.note(name, ROW, seconds)
    ratios = [figures.median("vedette", ROW) / figures.median(peer, ROW) for peer in peers]
    command = f"python3 -m benches.backup.restore --megabytes {options.megabytes} --value-bytes {options.value_bytes}"
    command += f" --runs {options.runs}" + " --written-by-redis" * options.written_by_redis
    text = caption(command, with_peers=False) + table(
        ["file", *heads, *("ratio to Redis", "ratio to Valkey")[: len(peers)]],
        [[size, *(figures.cell(name, ROW) for name in figures.names), *(f"{ratio:.2f}" for ratio in ratios)]],
    )
    print(text)
    if ratios[0] > RATIO_MAX:
        sys.exit(f"the ratio to Redis is above {RATIO_MAX}")


if __name__ == "__main__":
    main()
