"""What the archive loses and costs, for groups of bundled servers, Redis 8.8 and Valkey 9.1.

loss      Kills the archiver, the servers and the sentinels at a random time under writes, and exports the archive. The
          figure is the time from the last exported write to the last acknowledged one. Target: at most 2 s.
cpu       The master's CPU time per SET with an archiver, alternating with a group that has one more replica instead.
          Target: a ratio of at most 1.0.
memory    The archiver's peak resident memory while it stores a snapshot of random data under writes, with bundled
          servers. Target: at most 100 MB plus the largest key, which has 1 kB here.
requests  The requests that an export of one moment sends to a week's archive and to a day's. The older objects are
          names without content. Target: a ratio of at most 1.2.
idle      The requests per hour of an idle group's archiver, with this build and with --baseline. Target: a ratio of at
          most 0.2. Also those at two writes a second, by default and with --upload-every 10s.

The first three parts run by default. Their store is MinIO on loopback, or a directory. The last two use bundled servers
and a store on loopback that counts requests. VEDETTE_BIN names the binary to measure.
"""

import argparse
import contextlib
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from benches.backup.counting_store import CountingStore
from benches.lib.data_server import (
    DataServer,
    Figures,
    caption,
    closed_load,
    in_turns,
    processor_seconds,
)
from benches.lib.local import Connection, LocalFleet, free_ports, info
from tests.lab.fleet import GROUP
from tests.lab.programs import PEERS, TARGET, VEDETTE, build_vedette, select_peer
from tests.lab.resp import wait_for

SYSTEMS = ("vedette", *PEERS)
DEFAULT_PARTS = ("loss", "cpu", "memory")
PARTS = (*DEFAULT_PARTS, "requests", "idle")
VALUE_BYTES = 1000
BATCH = 100
# Pipeline depths, each with its multiple of --requests.
PIPELINES = {1: 1, 16: 5}
SEGMENT_MS = 800
SEGMENTS_PER_DAY = 86_400_000 // SEGMENT_MS
SEGMENTS_PER_SNAPSHOT = SEGMENTS_PER_DAY // 4
OLDER_SEGMENT_BYTES = 32


def clear_store_variables() -> None:
    for name in list(os.environ):
        if name.startswith("AWS_") or name.upper().endswith("_PROXY"):
            del os.environ[name]
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", VEDETTE_CLI_CONFIG="")


@contextlib.contextmanager
def open_counting_store() -> Iterator[CountingStore]:
    """Also sets the variables with which child processes reach it and no other service."""
    clear_store_variables()
    with CountingStore() as store:
        os.environ.update(AWS_ENDPOINT_URL=store.endpoint, AWS_ACCESS_KEY_ID="bench", AWS_SECRET_ACCESS_KEY="unchecked")
        threading.Thread(target=store.serve_forever, daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()


@contextlib.contextmanager
def open_store(kind: str) -> Iterator[str]:
    """Yields a URL, and sets the variables with which child processes reach it and no other service."""
    clear_store_variables()
    with tempfile.TemporaryDirectory(prefix="bench-") as home:
        if kind == "file":
            yield f"file://{home}"
            return
        program = Path(os.environ.get("MINIO_BIN", f"{TARGET}/peers/minio/bin"), "minio")
        if not program.exists():
            sys.exit(f"{program} is missing: run tests/run once to install it, or use --store file")
        address, secret = f"127.0.0.1:{free_ports(1)[0]}", uuid.uuid4().hex
        os.environ.update(AWS_ENDPOINT_URL=f"http://{address}", AWS_ACCESS_KEY_ID="bench", AWS_SECRET_ACCESS_KEY=secret)
        settings = dict.fromkeys(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"], "off")
        settings.update(HOME=home, MINIO_ROOT_USER="bench", MINIO_ROOT_PASSWORD=secret, MINIO_CI_CD="on")
        create = ["curl", "-qsfX", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"bench:{secret}"]
        create += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", f"http://{address}/bench"]
        argv = [str(program), "server", "--quiet", "--address", address, f"{home}/data"]
        with subprocess.Popen(argv, env=settings, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as minio:
            try:
                wait_for("MinIO creates the bucket", lambda: subprocess.call(create) == 0, 60)
                yield "s3://bench"
            finally:
                minio.kill()


class Group(LocalFleet):
    """A fleet with any number of replicas, and an archive of its own in the store."""

    def __init__(self, system: str, replicas: int, store: str) -> None:
        self.replica_count = replicas
        super().__init__(vedette=True, bundled=system == "vedette", down_after_ms=10_000)
        select_peer(None if self.bundled else system)
        self.master_port, self.url = self.data_ports[0], f"{store}/{uuid.uuid4().hex}"

    def start_archiver(self, *flags: str, program: str = VEDETTE) -> subprocess.Popen:
        argv = [program, "archive", "run", GROUP, "--to", self.url, "--sentinel", f"127.0.0.1:{self.sentinel_ports[0]}"]
        return self.spawn("archiver", [*argv, *flags])

    def await_archived(self, under_load: bool = True) -> list[dict]:
        """Writes until the time of this call can be restored. Returns the restorable periods."""
        since = time.time()
        while time.time() < since + 300 and self.others.processes["archiver"].poll() is None:
            if under_load:
                self.write_for(0.3)
            else:
                self.write_once()
                time.sleep(0.5)
            listed = subprocess.run([VEDETTE, "archive", "list", self.url, "--json"], capture_output=True, check=False)
            for archive in json.loads(listed.stdout or "{}").get("archives", []):
                if any(period["to_ms"] > since * 1000 for period in archive["periods"]):
                    return archive["periods"]
        sys.exit("the archive did not catch up:\n" + Path(self.dir, "archiver.log").read_text())

    def write_once(self, value: str = "value") -> None:
        with contextlib.closing(Connection(self.master_port, 60)) as connection:
            connection.call("SET", "key", value)

    def write_for(self, seconds: float) -> float:
        """Writes up to 10,000 keys a second, and the time to the key `clock`. Returns the last acknowledged time."""
        with contextlib.closing(Connection(self.master_port, 60)) as connection:
            end = time.monotonic() + seconds
            while True:
                write_batch(connection, 0)
                connection.call("SET", "clock", now := time.monotonic())
                if now > end:
                    return now
                time.sleep(0.01)

    def cpu_us_per_write(self, pipeline: int, requests: int) -> float:
        process = self.process_at(self.master_port)
        before = processor_seconds(process)
        closed_load(self.master_port, "SET", pipeline, requests)
        written = offset(self.master_port)
        wait_for("the replicas have every write", lambda: all(offset(port) >= written for port in self.data_ports[1:]), 60)
        return (processor_seconds(process) - before) * 1e6 / requests


def offset(port: int) -> int:
    return int(info(port, "replication").get("master_repl_offset", 0))


def write_batch(connection: Connection, first_key: int) -> None:
    """The values are random, so that compression does not hide their size."""
    command = b"*3\r\n$3\r\nSET\r\n$10\r\n%010d\r\n$%d\r\n%s\r\n"
    keys = range(first_key, first_key + BATCH)
    connection.socket.sendall(b"".join(command % (key, VALUE_BYTES, random.randbytes(VALUE_BYTES)) for key in keys))
    for _ in keys:
        connection.reply()


def lost_seconds(system: str, replicas: int, store: str) -> float:
    with Group(system, replicas, store) as group:
        archiver = group.start_archiver()
        group.await_archived()
        acknowledged = group.write_for(random.uniform(2, 3))
        # First, so that it cannot store anything when the servers disappear.
        archiver.kill()
    with DataServer("vedette") as server:
        server.kill()
        export = [VEDETTE, "archive", "export", group.url, "-o", f"{server.home}/dump.rdb"]
        subprocess.run(export, stdout=subprocess.DEVNULL, check=True)
        server.start()
        return acknowledged - float(server.call("GET", "clock"))


def measure_cpu(system: str, options: argparse.Namespace, store: str, figures: Figures) -> None:
    with Group(system, options.replicas, store) as archived, Group(system, options.replicas + 1, store) as larger:
        archived.start_archiver()
        archived.await_archived()
        for pipeline, multiple in PIPELINES.items():
            prefix = f"pipeline {pipeline}: master's µs per write"
            groups = {f"{prefix}, with an archiver": archived, f"{prefix}, with one more replica": larger}
            for group in groups.values():
                # Creates the keys.
                group.cpu_us_per_write(16, options.requests * 10)
            for turn in range(options.rounds):
                for row in in_turns(groups, turn):
                    figures.note(system, row, groups[row].cpu_us_per_write(pipeline, options.requests * multiple))
            with_archiver, with_replica = (figures.median(system, row) for row in groups)
            figures.note(system, f"pipeline {pipeline}: ratio of the medians", with_archiver / with_replica)
        # An archiver that drops writes would look cheap.
        figures.note(system, "gaps in the archive after that load", len(archived.await_archived()) - 1)


def peak_megabytes(data_megabytes: int, store: str) -> float:
    with Group("vedette", 0, store) as group, contextlib.closing(Connection(group.master_port, 60)) as connection:
        for first_key in range(0, data_megabytes * 1_000_000 // VALUE_BYTES, BATCH):
            write_batch(connection, first_key)
        archiver = group.start_archiver()
        group.await_archived()
        group.write_for(3)
        status = Path(f"/proc/{archiver.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024 / 1e6


def older_keys(first_segment: str, days: int) -> Iterator[str]:
    """Names in format 1 for a busy group, which end at the time and the offset at which `first_segment` starts."""
    shard = first_segment.partition("/segments/")[0]
    created, replid, start, _, _, first_mark, *_, writer = first_segment.rpartition("/")[2].split(".")[0].split("-")
    for age in range(1, days * SEGMENTS_PER_DAY + 1):
        from_ms, begin = (int(first_mark) or int(created)) - age * SEGMENT_MS, int(start) - age * OLDER_SEGMENT_BYTES
        to_ms, end = from_ms + SEGMENT_MS, begin + OLDER_SEGMENT_BYTES
        name = f"{to_ms:013}-{replid}-{begin}-{end}-{end}-{from_ms}-{to_ms}-c-{writer}.v1.seg.zst"
        yield f"{shard}/segments/{to_ms // 3_600_000:07}/{name}"
        if age % SEGMENTS_PER_SNAPSHOT == 0:
            yield f"{shard}/snapshots/{from_ms:013}-{replid}-{begin}-{writer}.v1.rdb.zst"


def markdown_table(heads: list[str], rows: list[list[str]]) -> str:
    return "\n\n" + "".join(f"| {' | '.join(cells)} |\n" for cells in (heads, ["---"] * len(heads), *rows))


def export_requests(store: CountingStore) -> str:
    with Group("vedette", 1, "s3://export") as group:
        # The older segments need offsets below those of the real ones.
        while offset(group.master_port) < 7 * SEGMENTS_PER_DAY * OLDER_SEGMENT_BYTES + 1_000_000:
            group.write_once("x" * 100_000)
        wait_for("the replica has every write", lambda: offset(group.data_ports[1]) >= offset(group.master_port) - 1000, 60)
        archiver = group.start_archiver()
        group.await_archived(under_load=False)
        # The moment should need several segments, and should not be the end of the archive.
        for _ in range(10):
            group.write_once()
            time.sleep(0.5)
        moment = datetime.now(UTC).isoformat()
        time.sleep(2)
        group.await_archived(under_load=False)
        # Its requests must not be counted, and its retention must not delete the older names.
        archiver.kill()
    bucket = store.buckets["export"]
    first_segment = min(key for key in bucket.keys if "/segments/" in key)
    rows, totals = [], []
    for label, days in (("a day", 1), ("a week", 7)):
        bucket.list_also(older_keys(first_segment, days))
        bucket.take_counts()
        with tempfile.TemporaryDirectory(prefix="bench-") as home:
            export = [VEDETTE, "archive", "export", group.url, "--at", moment, "-o", f"{home}/dump.rdb"]
            subprocess.run(export, stdout=subprocess.DEVNULL, check=True)
        counts = bucket.take_counts()
        rows.append([label, f"{len(bucket.keys):,}", str(counts["LIST"]), str(counts.total())])
        totals.append(counts.total())
    text = markdown_table(["Archive of", "Objects", "LIST requests", "All requests"], rows)
    return f"{text}\nA week's archive takes {totals[1] / totals[0]:.2f} times the requests of a day's.\n"


def hourly_requests(options: argparse.Namespace, store: CountingStore) -> str:
    # Each row has the archiver's binary, its flags, and whether the group takes writes.
    cases: dict[str, tuple[str, list[str], bool]] = {
        "idle, baseline": (options.baseline, [], False),
        "idle": (VEDETTE, [], False),
        "two writes a second": (VEDETTE, [], True),
        "two writes a second, `--upload-every 10s`": (VEDETTE, ["--upload-every", "10s"], True),
    }
    with contextlib.ExitStack() as stack:
        groups, buckets, busy = {}, {}, []
        for number, (label, (program, flags, has_writes)) in enumerate(cases.items()):
            buckets[label] = store.buckets[f"group-{number}"]
            groups[label] = group = stack.enter_context(Group("vedette", options.replicas, f"s3://group-{number}"))
            group.start_archiver(*flags, program=program)
            group.await_archived(under_load=False)
            if has_writes:
                busy.append(group)
        write_twice_a_second(busy, options.idle_warmup)
        for bucket in buckets.values():
            bucket.take_counts()
        hours = write_twice_a_second(busy, options.idle_seconds) / 3600
        counts = {label: bucket.take_counts() for label, bucket in buckets.items()}
        for label, group in groups.items():
            # An archiver that has stopped working would look cheap.
            if not counts[label]["PUT"] or group.others.processes["archiver"].poll() is not None:
                sys.exit(f"{label}: the archiver exited or stored nothing:\n" + Path(group.dir, "archiver.log").read_text())
    rows = [
        [label, *(f"{count / hours:,.0f}" for count in (kinds["PUT"], kinds["LIST"], kinds.total()))]
        for label, kinds in counts.items()
    ]
    text = markdown_table(["Per hour", "PUT requests", "LIST requests", "All requests"], rows)
    ratio = counts["idle"].total() / counts["idle, baseline"].total()
    return f"{text}\nAn idle group takes {ratio:.2f} times the requests of the baseline.\n"


def write_twice_a_second(groups: list[Group], seconds: float) -> float:
    """Returns the elapsed seconds."""
    start = time.monotonic()
    while time.monotonic() < start + seconds:
        for group in groups:
            group.write_once()
        time.sleep(0.5 - (time.monotonic() - start) % 0.5)
    return time.monotonic() - start


def measure_default_parts(options: argparse.Namespace) -> str:
    figures, memory = Figures(options.systems), ""
    with open_store(options.store) as store:
        for run in range(options.runs if "loss" in options.only else 0):
            for system in in_turns(options.systems, run):
                figures.note(system, "seconds of writes lost", lost_seconds(system, options.replicas, store))
        for system in options.systems if "cpu" in options.only else ():
            measure_cpu(system, options, store, figures)
        for size in options.megabytes if "memory" in options.only else ():
            memory += f"\n- The archiver's peak memory with {size} MB of data: {peak_megabytes(size, store):.0f} MB."
    return (figures.table() if figures.rows else "\n") + memory + "\n"


def report(block: str, results: str, options: argparse.Namespace) -> None:
    text = caption(" ".join(["python3 -m benches.backup.archive", *sys.argv[1:]]), with_peers=False) + results
    print(text, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=DEFAULT_PARTS)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--store", choices=("s3", "file"), default="s3")
    parser.add_argument("--replicas", type=int, default=2, help="with 0, the archiver follows the master")
    parser.add_argument("--runs", type=int, default=3, help="losses per system")
    parser.add_argument("--rounds", type=int, default=11, help="CPU measurements per system and pipeline depth")
    parser.add_argument("--requests", type=int, default=20_000, help="per round without pipelining")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[100, 1000], help="sizes of the data set")
    parser.add_argument("--baseline", type=os.path.abspath, metavar="PATH", help="the previous release's binary")
    parser.add_argument("--idle-warmup", type=float, default=600, help="seconds before requests are counted")
    parser.add_argument("--idle-seconds", type=float, default=600, help="seconds during which requests are counted")
    options = parser.parse_args()
    if "idle" in options.only and not os.access(options.baseline or "", os.X_OK):
        parser.error("the part idle needs an executable file as --baseline; tests/support/released-binary builds one")
    build_vedette(examples="cpu" in options.only)
    if any(part in options.only for part in DEFAULT_PARTS):
        report("archive", measure_default_parts(options), options)
    if "requests" in options.only:
        with open_counting_store() as store:
            report("archive-requests", export_requests(store), options)
    if "idle" in options.only:
        with open_counting_store() as store:
            report("archive-idle", hourly_requests(options, store), options)


if __name__ == "__main__":
    main()
