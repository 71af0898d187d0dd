"""Server CPU time per operation for every data command, as a multiple of the better of Redis and Valkey in target/peers.

    python3 -m benches.server.command_cost [REGEX] [--check | --repeat SECONDS]

A row is a shape of command_shapes.py on one data set, named like `SCARD key (set, 4 x 2000 x 12 B)`: keys, elements per key and
bytes per element. The run fails if a data command in Vedette's command table has no shape, if a reply is an error, or if a
shape changes the size of its data set.
"""

import argparse
import contextlib
import dataclasses
import functools
import os
import re
import resource
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator

from benches.lib.clusters import SLOT_COUNT, Layout, StockCluster, VedetteCluster
from benches.lib.cost import (
    HIGH_RATIO,
    SERVERS,
    TIMEOUT_SECONDS,
    bulk,
    exchange,
    ratio,
    ratio_table,
    select_both_peers,
    summary,
)
from benches.lib.data_server import DataServer, caption, in_turns, processor_seconds
from benches.lib.local import Connection
from benches.server.command_shapes import (
    LENGTH_COMMANDS,
    PLACEHOLDERS,
    SUITES,
    WITHIN_KEY,
    DataSet,
    Shape,
)
from tests.lab.programs import VEDETTE, build_vedette
from tests.lab.resp import ReplyError, encode

DATA_CATEGORIES = {"@string", "@bitmap", "@hash", "@list", "@set", "@sortedset", "@geo", "@hyperloglog", "@stream", "@keyspace"}
BATCH_SECONDS = 0.002
ROUNDS, EXTRA_ROUNDS = 3, 8
# The worst rows get the extra rounds even if their ratio is not high.
REPEATED_ROWS = 30
# A row this slow is not noisy, so further rounds would only lengthen the run.
ROW_SECONDS = 0.6
# How far `$limit` is above the used memory. The buffers of a pipeline must fit, or a write is refused.
EVICTION_ROOM_BYTES = 250_000
# Untimed commands that are sent once per batch however many operations ask for them.
SENT_ONCE = ("COPY", "DEL", "CONFIG", "SELECT", "XGROUP")

Plan = list[tuple[DataSet, list[Shape]]]
Samples = dict[str, list[float]]


class ShapeError(Exception):
    """A shape cannot be measured."""


@dataclasses.dataclass
class Batch:
    count: int
    before: bytes
    timed: bytes
    after: bytes


def row_name(data: DataSet, shape: Shape) -> str:
    note = "full iteration" if "$cursor" in shape.command else shape.note
    return f"{shape.command.replace('$', '')}{', ' + note if note else ''} ({data})"


def command_names(shape: Shape) -> set[str]:
    """The names that a command table may have for the shape: as a command and as a subcommand."""
    words = shape.command.lower().split()
    return {words[0], "|".join(words[:2])}


@functools.lru_cache(maxsize=1)
def load_requests(data: DataSet) -> bytes:
    return encode("FLUSHALL", "SYNC") + data.requests()


@functools.lru_cache(maxsize=64)
def expand(data: DataSet, name: str, width: int, count: int) -> list[bytes]:
    """The encoded words of one placeholder, for each operation of a batch."""
    word = PLACEHOLDERS[name]
    start, step = (1, data.keys) if name in WITHIN_KEY else (width, 1)
    return [b"".join([bulk(word(data, n * start + at * step)) for at in range(width)]) for n in range(count)]


class Server:
    def __init__(self, name: str, port: int, process: subprocess.Popen[bytes], target_port: int) -> None:
        self.name, self.port, self.process, self.target_port = name, port, process, target_port
        self.connection = Connection(port, TIMEOUT_SECONDS)
        self.call = self.connection.call
        self.categories = {entry[0]: set(entry[6]) for parent in self.call("COMMAND") for entry in parent[9] or [parent]}
        self.empty_batch_seconds = min(self.timed(b"") for _ in range(20))

    def send(self, requests: bytes) -> bytes:
        try:
            return exchange(self.connection.socket, requests)
        except ReplyError as error:
            raise ShapeError(f"{self.name} replied: {error}") from error

    def is_running(self) -> bool:
        tasks = f"/proc/{self.process.pid}/task"
        for thread in os.listdir(tasks):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"{tasks}/{thread}/stat", "rb", 0) as file:
                if b") R " in file.read(64):
                    return True
        return False

    def cpu_seconds(self) -> float:
        # The clock lags by up to a tick while a thread runs, and lazy freeing belongs to the command that caused it.
        deadline = time.monotonic() + 1
        while self.is_running() and time.monotonic() < deadline:
            time.sleep(0.0001)
        return processor_seconds(self.process)

    def timed(self, requests: bytes) -> float:
        start = self.cpu_seconds()
        self.send(requests)
        return self.cpu_seconds() - start

    def run(self, batch: Batch) -> float:
        """CPU seconds per operation."""
        seconds = 0.0
        # On a busy virtual machine, the clock can miss a short batch entirely.
        while seconds == 0:
            if batch.before:
                self.send(batch.before)
            seconds = self.timed(batch.timed)
            if batch.after:
                self.send(batch.after)
        # The bound keeps a very short batch from becoming zero or negative.
        return max(seconds - self.empty_batch_seconds, seconds / 2) / batch.count

    def sizes(self) -> tuple[int, int]:
        """The number of keys, not counting the destination of STORE commands, and the length of the first."""
        self.call("DEL", "out")
        return self.call("DBSIZE"), self.call(LENGTH_COMMANDS.get(self.call("TYPE", "key:0"), "EXISTS"), "key:0")

    def used_memory(self) -> int:
        return int(self.call("INFO", "memory").partition("used_memory:")[2].split()[0])

    def full_iteration(self, template: str) -> bytes:
        """Iterates once to learn the cursors, so that the calls can be replayed as a pipeline."""
        requests, cursor = [], "0"
        while not requests or cursor != "0":
            requests.append(encode(*template.replace("$key", "key:0").replace("$cursor", cursor).split()))
            cursor = self.send(requests[-1]).split(b"\r\n", 3)[2].decode()
        return b"".join(requests)

    def requests(self, data: DataSet, template: str, count: int) -> list[bytes]:
        columns, total = [], 0
        for word in template.replace("$target", str(self.target_port)).split():
            width = 1
            if word == "$dump":
                columns.append([self.send(encode("DUMP", "key:0"))] * count)
            elif word == "$limit":
                columns.append([bulk(self.used_memory() + EVICTION_ROOM_BYTES)] * count)
            elif word.startswith("$"):
                name, _, times = word[1:].partition("*")
                width = int(times or 1)
                columns.append(expand(data, name, width, count))
            else:
                columns.append([bulk(word)] * count)
            total += width
        return list(map(b"".join, zip([b"*%d\r\n" % total] * count, *columns, strict=True)))

    def untimed(self, data: DataSet, templates: str, count: int) -> bytes:
        parts: list[bytes] = []
        for template in filter(None, templates.split("; ")):
            requests = self.requests(data, template, count)
            parts.extend(dict.fromkeys(requests) if template.startswith(SENT_ONCE) else requests)
        return b"".join(parts)

    def batch(self, data: DataSet, shape: Shape, count: int) -> Batch:
        if "$cursor" in shape.command:
            return Batch(count, b"", self.full_iteration(shape.command) * count, b"")
        after = load_requests(data) if shape.reloads else self.untimed(data, shape.after, count)
        return Batch(count, self.untimed(data, shape.before, count), b"".join(self.requests(data, shape.command, count)), after)


@contextlib.contextmanager
def started(names: tuple[str, ...], cluster: bool) -> Iterator[list[Server]]:
    with contextlib.ExitStack() as stack:
        target, servers = stack.enter_context(DataServer("vedette")), []
        for name in names:
            if cluster:
                layout = Layout(ranges=((0, SLOT_COUNT - 1),), replicas=0, flags=("--appendonly", "no"))
                nodes = stack.enter_context(VedetteCluster(VEDETTE, layout) if name == "vedette" else StockCluster(name, layout))
                port, process = nodes.data_ports[0], nodes.processes[nodes.data_ports[0]]
            else:
                single = stack.enter_context(DataServer(name))
                port, process = single.port, single.process
            servers.append(Server(name, port, process, target.port))
            stack.callback(servers[-1].connection.close)
        yield servers


@contextlib.contextmanager
def loaded(servers: list[Server], data: DataSet) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for server in servers:
            server.send(load_requests(data))
            for _ in range(data.clients):
                stack.enter_context(contextlib.closing(Connection(server.port, TIMEOUT_SECONDS))).call("PING")
        yield


def rows(plan: Plan, names: tuple[str, ...]) -> Iterator[tuple[list[Server], DataSet, Shape]]:
    """Each row with the servers that have its command, while they hold its data set."""
    for cluster in sorted({data.cluster for data, shapes in plan if shapes}):
        with started(names, cluster) as servers:
            for data, shapes in plan:
                if shapes and data.cluster == cluster:
                    with loaded(servers, data):
                        for shape in shapes:
                            peers = [peer for peer in servers[1:] if command_names(shape) & peer.categories.keys()]
                            peers = [peer for peer in peers if peer.name == "redis-server" or not shape.redis_only]
                            yield [servers[0], *peers], data, shape


def calibrate(servers: list[Server], data: DataSet, shape: Shape) -> dict[Server, Batch]:
    """Sizes the batches, which also warms the servers up."""
    batches = {server: server.batch(data, shape, 1) for server in servers}
    costs: dict[Server, float] = {}
    changed = servers
    for limit in (min(64, data.batch_limit(shape)), data.batch_limit(shape)):
        costs |= {server: server.run(batches[server]) for server in changed}
        # All servers get the same operations, unless one is so much faster that its batch would be too short to time.
        counts = {server: max(1, min(limit, int(BATCH_SECONDS / min(max(costs.values()), 4 * cost)))) for server, cost in costs.items()}
        changed = [server for server in servers if counts[server] != batches[server].count]
        batches |= {server: server.batch(data, shape, counts[server]) for server in changed}
    return batches


def measure(servers: list[Server], data: DataSet, shape: Shape, rounds: int) -> Samples:
    """Microseconds per operation in each round. With no rounds, the shape is only checked."""
    sizes = [server.sizes() for server in servers]
    samples: Samples = {server.name: [] for server in servers}
    if rounds:
        batches = calibrate(servers, data, shape)
        deadline = time.monotonic() + ROW_SECONDS
        for turn in range(rounds):
            for server in in_turns(servers, turn):
                samples[server.name].append(server.run(batches[server]) * 1e6)
            if time.monotonic() > deadline:
                break
    else:
        servers[0].run(servers[0].batch(data, shape, 1))
    for server, before in zip(servers, sizes, strict=True):
        if (after := server.sizes()) != before:
            raise ShapeError(f"on {server.name}, the key count and the first key's length changed from {before} to {after}")
    return samples


def measure_all(plan: Plan, names: tuple[str, ...], rounds: int, failures: list[str]) -> dict[str, Samples]:
    results = {}
    with contextlib.closing(rows(plan, names)) as all_rows:
        for servers, data, shape in all_rows:
            try:
                if len(servers) == 1 < len(names):
                    raise ShapeError("neither peer has the command")
                results[row_name(data, shape)] = measure(servers, data, shape, rounds)
            except ShapeError as error:
                failures.append(row_name(data, shape))
                print(f"failed: {failures[-1]}: {error}", file=sys.stderr)
                for server in servers:
                    server.send(load_requests(data))
    return results


def medians(samples: Samples) -> dict[str, float]:
    return {name: statistics.median(values) for name, values in samples.items()}


def compare(plan: Plan, failures: list[str]) -> None:
    select_both_peers()
    results = measure_all(plan, SERVERS, ROUNDS, failures)
    if not results:
        return

    def worst_first() -> list[tuple[float, str]]:
        return sorted(((ratio(medians(samples)), name) for name, samples in results.items()), reverse=True)

    worst = {name for rank, (value, name) in enumerate(worst_first()) if value > HIGH_RATIO or rank < REPEATED_ROWS}
    again = [(data, [shape for shape in shapes if row_name(data, shape) in worst]) for data, shapes in plan]
    for name, samples in measure_all(again, SERVERS, EXTRA_ROUNDS, failures).items():
        for server, values in samples.items():
            results[name][server] += values
    cells = []
    for value, name in worst_first():
        costs = medians(results[name])
        cells.append([f"{value:.2f}", *(f"{costs[server]:,.2f}" if server in costs else "n/a" for server in SERVERS), f"`{name}`"])
    head = caption("python3 -m benches.server.command_cost") + " Median CPU time per operation in µs, worst ratios first.\n\n"
    foot = "\n" + summary([value for value, _ in worst_first()])
    print(head + ratio_table(cells) + foot, end="")


def check_coverage() -> int:
    """Returns the number of data commands. The command table is the same in every compatibility mode."""
    with started(SERVERS[:1], cluster=False) as (server,):
        required = {
            name for name, categories in server.categories.items()
            if categories & DATA_CATEGORIES and "@admin" not in categories and not name.endswith("|help")
        }
    covered = {name for _, shapes in SUITES for shape in shapes for name in command_names(shape)}
    if missing := sorted(required - covered):
        sys.exit(f"data commands without a shape: {', '.join(missing)}\nAdd one for each to benches/server/command_shapes.py.")
    return len(required)


def repeat(plan: Plan, seconds: float) -> None:
    with contextlib.closing(rows(plan, SERVERS[:1])) as all_rows:
        (server,), data, shape = next(all_rows)
        batch = calibrate([server], data, shape)[server]
        print(f"pid {server.process.pid}: {row_name(data, shape)}", flush=True)
        deadline, costs = time.monotonic() + seconds, [server.run(batch)]
        while time.monotonic() < deadline:
            costs.append(server.run(batch))
        print(f"{statistics.median(costs) * 1e6:.2f} µs per operation")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("regex", nargs="?", default="", help="only the rows whose name matches")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--check", action="store_true", help="run each shape once on Vedette alone, at a small size")
    mode.add_argument("--repeat", type=float, metavar="SECONDS", help="loop the first matching row on Vedette, for a profiler")
    options = parser.parse_args()
    try:
        pattern = re.compile(options.regex)
    except re.error as error:
        parser.error(f"invalid regular expression: {error}")
    plan = [
        (data, [shape for shape in shapes if pattern.search(row_name(data, shape))])
        for data_sets, shapes in SUITES
        for data in ([data_sets[0].reduced()] if options.check else data_sets)
    ]
    if not any(shapes for _, shapes in plan):
        parser.error(f"no row matches {options.regex!r}")
    build_vedette()
    # The rows with many clients exceed the usual soft limit.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    commands = check_coverage()
    failures: list[str] = []
    if options.check:
        print(f"{len(measure_all(plan, SERVERS[:1], 0, failures))} shapes passed; all {commands} data commands have a shape")
    elif options.repeat is not None:
        repeat(plan, options.repeat)
    else:
        compare(plan, failures)
    if failures:
        sys.exit(f"failed rows: {len(failures)}")


if __name__ == "__main__":
    main()
