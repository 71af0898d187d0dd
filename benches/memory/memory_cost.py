"""Memory by type and element length, and during a slow full sync, as a multiple of the better of Redis and Valkey in target/peers.

    python3 -m benches.memory.memory_cost [REGEX]

Rows are named like `stored: zset, 600 B, few large` and `sync: string, 10000 B, overwrites`. Each starts fresh servers.
A `session hash` has three short fields, and a token of the row's length that expires.
A `stored` row is the growth of anonymous resident memory and of used_memory. A `sync` row is the peak PSS of the master and its
forks, while a workload visits every key and a replica reads a quarter of the snapshot, and then until it has read the rest.
"""

import argparse
import contextlib
import dataclasses
import functools
import random
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from benches.lib.cost import (
    SERVERS,
    TIMEOUT_SECONDS,
    exchange,
    ratio,
    ratio_table,
    select_both_peers,
    summary,
)
from benches.lib.data_server import DataServer, caption
from benches.lib.local import Connection
from tests.lab.programs import build_vedette
from tests.lab.resp import encode

MB = 1_000_000
STORED_BYTES, SYNC_BYTES = 20 * MB, 100 * MB
LENGTHS = (8, 40, 100, 600, 2000, 10_000)
# Kinds with one element of the row's length per key.
SINGLES = ("string", "long key name", "string with TTL", "session hash")
COLLECTIONS = ("list", "set", "hash with long values", "hash with long fields", "hash with field TTL", "zset", "stream")
LARGE_KEYS, SMALL_ELEMENTS = 4, 16
# A rough cost of an element beyond its own bytes, which only decides how many elements a row has.
OVERHEAD_BYTES = 80
# Larger requests would leave query buffers that count as data.
REQUEST_BYTES = 32_000
PIPELINE_BYTES = 500_000
READ_COUNT = 100
# Allocators return freed pages after a delay.
SETTLE_SECONDS = 1.2
PARALLEL_ROWS = 6
SAMPLES = 5
# As long as the digits that replace it, so that encoded lengths stay valid.
KEY_NUMBER = b"########"
WORKLOADS = ("reads", "one EXPIRE per key", "small writes", "overwrites", "flush and refill")
# The limit would end the sync under overwrites, and compressing random data would only take time.
SYNC_CONFIG = ("client-output-buffer-limit", "replica 0 0 0", "rdbcompression", "no", "repl-timeout", 600)
# By type, a read and a small write without their key.
ACCESSES = {
    "string": (("GETRANGE", 0, 3), ("SETRANGE", 0, "new")),
    "hash with long values": (("HSTRLEN", "f0"), ("HSET", "new", 1)),
    "list": (("LINDEX", 0), ("RPUSH", "new")),
}
# A port is only known to be free until another row picks one.
STARTING = threading.Lock()

# By server, the compared figure and the text in parentheses after it.
Result = dict[str, tuple[float, str]]


def for_any_key(command: str, *arguments: bytes | str | int) -> bytes:
    """An encoded request with KEY_NUMBER in place of the number of its key."""
    return encode(command, b"key:" + KEY_NUMBER, *arguments)


def for_every_key(template: bytes, count: int) -> list[bytes]:
    """Pipelines that repeat the template for `count` keys."""
    parts = template.split(KEY_NUMBER)
    keys, step = range(count), max(1, min(PIPELINE_BYTES // len(template), count // 20))
    return [b"".join([(b"%08d" % key).join(parts) for key in keys[start : start + step]]) for start in keys[::step]]


@dataclasses.dataclass(frozen=True)
class DataSet:
    kind: str
    length: int
    total_bytes: int
    large: bool = False

    def __str__(self) -> str:
        layout = "" if self.kind in SINGLES else ", few large" if self.large else ", many small"
        return f"{self.kind}, {self.length} B{layout}"

    @property
    def elements(self) -> int:
        return self.total_bytes // (self.length + OVERHEAD_BYTES)

    @property
    def keys(self) -> int:
        return self.elements if self.kind in SINGLES else LARGE_KEYS if self.large else self.elements // SMALL_ELEMENTS

    def add(self, elements: dict[int, bytes]) -> bytes:
        match self.kind:
            case "string":
                return for_any_key("SET", elements[0])
            case "string with TTL":
                return for_any_key("SET", elements[0], "EX", 9000)
            case "long key name":
                return encode("SET", KEY_NUMBER.ljust(self.length, b"k"), "value")
            case "session hash":
                fields = ("user", 12345, "role", "member", "created", 1_700_000_000, "token", elements[0])
                return for_any_key("HSET", *fields) + for_any_key("HEXPIRE", 9000, "FIELDS", 1, "token")
            case "list" | "set":
                return for_any_key("RPUSH" if self.kind == "list" else "SADD", *elements.values())
            case "hash with long fields":
                return for_any_key("HSET", *(word for field in elements.values() for word in (field, "value")))
            case "hash with long values" | "hash with field TTL":
                command = ("HSETEX", "EX", 9000, "FIELDS", len(elements)) if "TTL" in self.kind else ("HSET",)
                return for_any_key(*command, *(word for n, value in elements.items() for word in (f"f{n}", value)))
            case "zset":
                return for_any_key("ZADD", *(word for n, member in elements.items() for word in (n * 7919 % 100_003, member)))
            case "stream":
                return b"".join(for_any_key("XADD", f"{n + 1}-1", "field", value) for n, value in elements.items())
        raise ValueError(f"unknown kind of data set: {self.kind}")

    def fill(self, seed: int) -> bytes:
        """The requests for one key. All keys get the same random elements, because no server shares data between keys."""
        noise, size = random.Random(seed), self.elements // self.keys
        step = REQUEST_BYTES // (self.length + OVERHEAD_BYTES)
        return b"".join(
            self.add({n: noise.randbytes(self.length) for n in range(start, min(size, start + step))}) for start in range(0, size, step)
        )

    def pipelines(self, template: bytes) -> list[bytes]:
        return for_every_key(template, self.keys)

    def contents(self) -> list[bytes]:
        return self.pipelines(self.fill(seed=0))

    def workload(self, name: str) -> list[bytes]:
        read, write = ACCESSES[self.kind]
        if name == "overwrites":
            return self.pipelines((b"" if self.kind in SINGLES else for_any_key("DEL")) + self.fill(seed=1))
        if name == "flush and refill":
            # FLUSHALL would make Redis kill its fork.
            return [encode("FLUSHDB", "SYNC"), *self.pipelines(self.fill(seed=1))]
        return self.pipelines(for_any_key(*{"reads": read, "small writes": write, "one EXPIRE per key": ("EXPIRE", 9000)}[name]))


@dataclasses.dataclass(frozen=True)
class ConsumerGroups:
    """Streams whose consumers have each read `pending` entries, or have read and acknowledged one."""

    keys: int
    groups: int
    consumers: int
    pending: int

    def __str__(self) -> str:
        return f"consumer groups, {self.keys} streams x {self.groups} groups x {self.consumers} consumers x {self.pending} pending"

    def contents(self) -> list[bytes]:
        each = max(self.pending, 1)
        # Ten entries per millisecond.
        ids = [f"{1_700_000_000_000 + n // 10}-{n % 10}" for n in range(self.consumers * each)]
        requests = [for_any_key("XADD", entry_id, "job", n) for n, entry_id in enumerate(ids)]
        key, count = b"key:" + KEY_NUMBER, min(each, READ_COUNT)
        for group in (f"group:{n}" for n in range(self.groups)):
            requests.append(encode("XGROUP", "CREATE", key, group, 0))
            for n in range(len(ids) // count):
                requests.append(encode("XREADGROUP", "GROUP", group, f"worker:{n % self.consumers}", "COUNT", count, "STREAMS", key, ">"))
                if not self.pending:
                    requests.append(for_any_key("XACK", group, ids[n]))
        return for_every_key(b"".join(requests), self.keys)


STORED: list[DataSet | ConsumerGroups] = [
    *(DataSet(kind, length, STORED_BYTES) for kind in SINGLES for length in LENGTHS),
    *(DataSet(kind, length, STORED_BYTES, large) for kind in COLLECTIONS for length in LENGTHS for large in (True, False)),
    *(ConsumerGroups(20_000, 1, 1, pending) for pending in (0, 1, 16)),
    *(ConsumerGroups(LARGE_KEYS, 15_000, 1, pending) for pending in (0, 1)),
    *(ConsumerGroups(LARGE_KEYS, 1, 25_000, pending) for pending in (0, 1)),
    ConsumerGroups(LARGE_KEYS, 1, 4, 12_000),
]
SYNCED = [
    DataSet("string", 100, SYNC_BYTES),
    DataSet("string", 10_000, SYNC_BYTES),
    DataSet("hash with long values", 2000, SYNC_BYTES),
    DataSet("list", 2000, SYNC_BYTES, large=True),
]


class Replica:
    """Requests a full sync and reads it only when asked to, so that its pace does not depend on the machine."""

    def __init__(self, connection: Connection) -> None:
        self.file, self.tail, self.complete, self.aborted = connection.file, b"", False, False
        connection.call("REPLCONF", "capa", "eof", "capa", "psync2")
        connection.send("PSYNC", "?", -1)
        while not (line := self.file.readline()).startswith(b"$EOF:"):
            if line != b"\n" and not line.startswith(b"+FULLRESYNC"):
                raise RuntimeError(f"expected a diskless full sync, got {line!r}")
        self.end = line.removeprefix(b"$EOF:").strip()

    @property
    def syncing(self) -> bool:
        return not self.complete and not self.aborted

    def read(self, count: int) -> None:
        while count > 0 and self.syncing:
            try:
                data = self.file.read1(min(count, 1 << 18))
            except ConnectionResetError:
                data = b""
            count -= len(data)
            self.tail = self.tail[-len(self.end) :] + data
            self.complete, self.aborted = self.end in self.tail, not data


@contextlib.contextmanager
def fresh(name: str) -> Iterator[DataServer]:
    with contextlib.ExitStack() as stack:
        with STARTING:
            server = stack.enter_context(DataServer(name))
        yield server


def load(server: DataServer, data: DataSet | ConsumerGroups, pipelines: list[bytes]) -> None:
    # Closing the connection frees its buffers.
    with contextlib.closing(Connection(server.port, TIMEOUT_SECONDS)) as connection:
        for pipeline in pipelines:
            exchange(connection.socket, pipeline)
    if (keys := server.call("DBSIZE")) != data.keys:
        raise RuntimeError(f"{data}: {server.name} has {keys} keys instead of {data.keys}")


def sizes(server: DataServer) -> tuple[int, int]:
    used = int(server.info("memory")["used_memory"])
    # Pages of the executable that the first commands touch are not a cost of the data.
    with open(f"/proc/{server.process.pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("RssAnon:")), used


def stored(data: DataSet | ConsumerGroups) -> Result:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(fresh(name)) for name in SERVERS]
        pipelines = data.contents()
        empty = [sizes(server) for server in servers]
        for server in servers:
            load(server, data, pipelines)
        time.sleep(SETTLE_SECONDS)
        result = {}
        for server, before in zip(servers, empty, strict=True):
            resident, used = ((new - old) / MB for new, old in zip(sizes(server), before, strict=True))
            result[server.name] = resident, f"{used:.1f}"
        return result


def anonymous_pss(server: DataServer) -> int:
    """Of the process and its forks. The share of the executable is left out, because it varies with the rows running in parallel."""
    pid, total = server.process.pid, 0
    with open(f"/proc/{pid}/task/{pid}/children") as children:
        forks = children.read().split()
    # The master is read first: if a fork exits in between, its pages are then not counted twice.
    for process in (pid, *forks):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{process}/smaps_rollup") as file:
            total += sum(int(line.split()[1]) * 1024 for line in file if line.startswith("Pss_Anon:"))
    return total


def peak_in_sync(server: DataServer, data: DataSet, workload: list[bytes]) -> tuple[float, str]:
    server.call("CONFIG", "SET", *SYNC_CONFIG)
    time.sleep(SETTLE_SECONDS)
    samples, payload = [anonymous_pss(server)], data.elements * data.length
    with contextlib.closing(Connection(server.port, TIMEOUT_SECONDS)) as connection:
        replica = Replica(connection)
        for number, pipeline in enumerate(workload, 1):
            exchange(server.connection.socket, pipeline)
            replica.read(payload // 4 // len(workload))
            if (len(workload) - number) % max(1, len(workload) // SAMPLES) == 0:
                samples.append(anonymous_pss(server))
        while replica.syncing:
            replica.read(payload // SAMPLES)
            samples.append(anonymous_pss(server))
    return max(samples) / MB, f"{samples[0] / MB:.1f}" + ", sync aborted" * replica.aborted


def synced(data: DataSet, workload_name: str) -> Result:
    pipelines, workload, result = data.contents(), data.workload(workload_name), {}
    for name in SERVERS:
        with fresh(name) as server:
            load(server, data, pipelines)
            result[name] = peak_in_sync(server, data, workload)
    return result


def report(rows: dict[str, Callable[[], Result]], legend: str) -> None:
    with ThreadPoolExecutor(PARALLEL_ROWS) as pool:
        results = dict(zip(rows, pool.map(lambda measure: measure(), rows.values()), strict=True))
    ratios = {name: ratio({server: figure for server, (figure, _) in result.items()}) for name, result in results.items()}
    cells = [
        [f"{ratios[name]:.2f}", *(f"{figure:.1f} ({detail})" for figure, detail in results[name].values()), name]
        for name in sorted(ratios, key=lambda name: -ratios[name])
    ]
    head = caption("python3 -m benches.memory.memory_cost") + f" {legend}, worst ratios first.\n\n"
    foot = "\n" + summary(list(ratios.values()), limit=1.1)
    print(head + ratio_table(cells) + foot, end="", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("regex", nargs="?", default="", help="only the rows whose name matches")
    options = parser.parse_args()
    try:
        pattern = re.compile(options.regex)
    except re.error as error:
        parser.error(f"invalid regular expression: {error}")
    stored_rows = {f"stored: {data}": functools.partial(stored, data) for data in STORED}
    sync_rows = {f"sync: {data}, {name}": functools.partial(synced, data, name) for data in SYNCED for name in WORKLOADS}
    if not any(map(pattern.search, stored_rows | sync_rows)):
        parser.error(f"no row matches {options.regex!r}")
    build_vedette()
    select_both_peers()
    for rows, legend in (
        (stored_rows, "Growth of resident memory (and of `used_memory`) in MB"),
        (sync_rows, "Peak PSS (and PSS before the sync) in MB"),
    ):
        if wanted := {name: measure for name, measure in rows.items() if pattern.search(name)}:
            report(wanted, legend)


if __name__ == "__main__":
    main()
