"""Server CPU time per script call and per BullMQ job, in Vedette, Redis and Valkey.

    python3 -m benches.server.scripts [--runs 7] [--row TEXT]

`redis-server` and `valkey-server` come from PATH, and BullMQ from target/node, where tests/run installs it. The servers
alternate within each run. Script calls are pipelined, so that system calls, which cost the same for any command, do not
hide the cost of the script.
"""

import argparse
import contextlib
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass

from benches.lib.data_server import (
    DataServer,
    Figures,
    caption,
    in_turns,
    processor_seconds,
    table,
)
from benches.lib.local import data_servers
from tests.lab.programs import ROOT, build_vedette
from tests.lab.resp import encode

PIPELINE = 100
CALLS = 40_000
LOOP = 100
STRINGS = 1_000
JOBS = 2_000
NODE_PATH = os.path.join(ROOT, "target", "node", "node_modules")
BULLMQ = "BullMQ: add, process and remove one job"

OBJECT = "{id = 12345, name = 'Ada Lovelace', active = true, score = 17.25, tags = {'a', 'b', 'c'}}"
DOCUMENT = """'{"class":"SendReminder","args":[' .. 100000 + i .. '],"template":"' .. ('reminder-v2/'):rep(20) .. '"}'"""
OBJECTS = f"(function() local t = {{}} for i = 1, 200 do t[i] = {OBJECT} t[i].score = i / 7 end return t end)()"
RECORD = "'>I4Hds', 12345, 7, 17.25, 'Ada Lovelace'"
RATE_LIMIT = """
    local used = redis.call('HINCRBY', KEYS[1], ARGV[1], 1)
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
    redis.call('SET', KEYS[2], used)
    return {used, tonumber(ARGV[3]) - used, redis.call('PTTL', KEYS[1])}"""


@dataclass(frozen=True)
class Script:
    body: str
    keys: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    # How many times one call performs the measured operation.
    operations: int = 1
    # A script that stores the data, before the measurement starts.
    data: str = ""
    # Fewer for a slow operation.
    calls: int = CALLS
    fails: bool = False


def repeated(setup: str, operation: str) -> Script:
    return Script(f"{setup} for i = 1, {LOOP} do {operation} end return 1", operations=LOOP)


def for_each_string(operation: str) -> Script:
    return Script(f"local t = {{}} for i = 1, {STRINGS} do {operation} end return 1", operations=STRINGS)


def list_of(element: str) -> Script:
    data = f"for i = 1, {STRINGS} do redis.call('RPUSH', 'list', {element}) end return 1"
    return Script("return #redis.call('LRANGE', 'list', 0, -1)", operations=STRINGS, data=data)


def large(value: str, body: str) -> Script:
    return Script(body, data=f"return redis.call('SET', 'large', {value})", calls=2 * PIPELINE)


CALLED = {
    "empty": Script("return 1"),
    "one `GET`": Script("return redis.call('GET', KEYS[1])", ("text",)),
    "an error": Script("return redis.call('INCR', KEYS[1])", ("text",), fails=True),
    "4 commands, 2 keys, 3 arguments": Script(RATE_LIMIT, ("quota", "last"), ("user", "600000", "100")),
}
IN_SCRIPT = {
    "`redis.call` of `GET`": repeated("", "redis.call('GET', 'text')"),
    "`redis.call` of `SET`": repeated("", "redis.call('SET', 'last', 'value')"),
    "`cjson.encode`, 5 fields": repeated(f"local object = {OBJECT}", "cjson.encode(object)"),
    "`cjson.decode`, 5 fields": repeated(f"local text = cjson.encode({OBJECT})", "cjson.decode(text)"),
    "`cmsgpack.pack`, 5 fields": repeated(f"local object = {OBJECT}", "cmsgpack.pack(object)"),
    "`cmsgpack.unpack`, 5 fields": repeated(f"local bytes = cmsgpack.pack({OBJECT})", "cmsgpack.unpack(bytes)"),
    "`cjson.decode` and `encode`, 200 objects": large(
        f"cjson.encode({OBJECTS})", "return #cjson.encode(cjson.decode(redis.call('GET', 'large')))"
    ),
    "`cmsgpack.unpack` and `pack`, 200 objects": large(
        f"cmsgpack.pack({OBJECTS})", "return #cmsgpack.pack(cmsgpack.unpack(redis.call('GET', 'large')))"
    ),
    "`struct.pack`, 4 fields": repeated("", f"struct.pack({RECORD})"),
    "`struct.unpack`, 4 fields": repeated(f"local bytes = struct.pack({RECORD})", "struct.unpack('>I4Hds', bytes)"),
    "`struct.size`, 3 fields": repeated("", "struct.size('>I4Hd')"),
    "`bit.band` and `bit.lshift`": repeated("", "bit.band(bit.lshift(i, 3), 255)"),
    "`math.floor` and `tonumber`": repeated("", "math.floor(tonumber(i) / 3)"),
    "`table.insert`": repeated("local t = {}", "table.insert(t, i)"),
    "`pairs`, 5 fields": repeated(f"local object = {OBJECT}", "for _ in pairs(object) do end"),
    "`unpack`, 3 values": repeated("local t = {1, 2, 3}", "unpack(t)"),
    "`pcall`": repeated("local function f() end", "pcall(f)"),
    "`string.find` and `sub`": repeated("local key = 'user:1234:name'", "key:sub(key:find(':'))"),
    "`redis.sha1hex`, 20 bytes": repeated("", "redis.sha1hex('a value of 20 bytes.')"),
    "`redis.status_reply`": repeated("", "redis.status_reply('OK')"),
    "`redis.error_reply`": repeated("", "redis.error_reply('ERR no such job')"),
    "`redis.setresp`": repeated("", "redis.setresp(2)"),
    "`redis.log` below the log level": repeated("", "redis.log(redis.LOG_DEBUG, 'a message')"),
    "`redis.acl_check_cmd`": repeated("", "redis.acl_check_cmd('GET', 'text')"),
    "reading 1,000 short strings, each": list_of("'job:' .. i"),
    "reading 1,000 similar strings of 100 bytes, each": list_of("('k'):rep(45) .. 100000 + i .. ('v'):rep(49)"),
    "reading 1,000 similar JSON documents, each": list_of(DOCUMENT),
    "reading a string of 100 KB": large("('0123456789'):rep(10000)", "return #redis.call('GET', 'large')"),
    "building 1,000 short keys, each": for_each_string("t['job:' .. i] = i"),
    "building 1,000 similar keys of 70 bytes, each": for_each_string(
        "t['bull:notifications:{eu-central-1}:jobs:' .. 100000 + i .. ':dependencies:processed'] = i"
    ),
    "appending 1,000 times to a string, each": Script(
        f"local text = '' for _ = 1, {STRINGS} do text = text .. 'abcd' end return 1", operations=STRINGS
    ),
}

# Runs the workload on a server, and returns the number of operations.
Workload = Callable[[DataServer], int]


def pipelined(server: DataServer, command: str, name: str, script: Script) -> int:
    request = (command, name, len(script.keys), *script.keys, *script.args)
    batch, end = encode(*request) * PIPELINE + encode("ECHO", "end"), b"$3\r\nend\r\n"
    batches = max(1, script.calls * min(script.operations, 2) // script.operations // PIPELINE)
    for _ in range(batches):
        server.connection.socket.sendall(batch)
        replies = b""
        while not replies.endswith(end):
            part = server.connection.socket.recv(1 << 16)
            if not part:
                raise ConnectionError(f"{server.name} closed the connection")
            replies += part
        if (replies.startswith(b"-") or b"\r\n-" in replies) != script.fails:
            raise RuntimeError(f"{server.name} sent an unexpected reply: {replies[:200]!r}")
    return batches * PIPELINE * script.operations


def evalsha(script: Script) -> Workload:
    return lambda server: pipelined(server, "EVALSHA", server.call("SCRIPT", "LOAD", script.body), script)


def fcall(script: Script) -> Workload:
    def run(server: DataServer) -> int:
        library = f"#!lua name=bench\nredis.register_function('bench', function(KEYS, ARGV) {script.body} end)"
        server.call("FUNCTION", "LOAD", "REPLACE", library)
        return pipelined(server, "FCALL", "bench", script)

    return run


def bullmq(server: DataServer) -> int:
    argv = ["node", os.path.join(ROOT, "benches", "server", "bullmq_load.js"), str(server.port), str(JOBS)]
    subprocess.run(argv, env=os.environ | {"NODE_PATH": NODE_PATH}, timeout=300, check=True)
    return JOBS


WORKLOADS: dict[str, Workload] = {
    **{f"`EVALSHA`, {name}": evalsha(script) for name, script in CALLED.items()},
    **{f"`FCALL`, {name}": fcall(script) for name, script in CALLED.items()},
    **{name: evalsha(script) for name, script in IN_SCRIPT.items()},
    BULLMQ: bullmq,
}


def microseconds(server: DataServer, row: str) -> float:
    server.call("FLUSHALL")
    server.call("SET", "text", "a value of 20 bytes.")
    if row in IN_SCRIPT and IN_SCRIPT[row].data:
        server.call("EVAL", IN_SCRIPT[row].data, 0)
    before = processor_seconds(server.process)
    operations = WORKLOADS[row](server)
    return 1e6 * (processor_seconds(server.process) - before) / operations


def report(figures: Figures, runs: int) -> str:
    ours, *peers = figures.names
    rows = []
    for row in figures.rows:
        ratio = figures.median(ours, row) / min(figures.median(peer, row) for peer in peers)
        rows.append([row, *(figures.cell(name, row) for name in figures.names), f"{ratio:.2f}"])
    heads = ["Server CPU time, µs", *figures.names, "Ratio to the better peer"]
    text = caption(f"python3 -m benches.server.scripts --runs {runs}") + table(heads, rows)
    if BULLMQ in figures.rows:
        rates = ", ".join(f"{name} {1e6 / figures.median(name, BULLMQ):,.0f}" for name in figures.names)
        text += f"\nBullMQ jobs per second of server CPU time: {rates}.\n"
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--row", metavar="TEXT", action="append", help="only the rows that contain this text")
    options = parser.parse_args()
    rows = [row for row in WORKLOADS if any(text in row for text in options.row or [""])]
    if not rows:
        parser.error("--row must match a row")
    if BULLMQ in rows and not os.path.isdir(os.path.join(NODE_PATH, "bullmq")):
        sys.exit(f"BullMQ is missing from {NODE_PATH}: run `tests/support/requirements install node-clients`, or select other rows with --row")
    build_vedette()
    figures = Figures(data_servers())
    with contextlib.ExitStack() as stack:
        servers = {name: stack.enter_context(DataServer(name)) for name in figures.names}
        for run in range(options.runs):
            for row in rows:
                for name in in_turns(servers, run):
                    figures.note(name, row, microseconds(servers[name], row))
    text = report(figures, options.runs)
    print(text)


if __name__ == "__main__":
    main()
