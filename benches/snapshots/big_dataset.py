"""A gigabyte of keys beside redis-server, and valkey-server where it is installed: what clients feel while it is saved and
while a replica takes all of it, what memory that takes, and how long a full sync and a load last.

    python3 -m benches.snapshots.big_dataset [--keys 1000000] [--value 1000] [--rate 20000] [--runs 3] [--only SYSTEM] [--part PART] [--ratios]

Requests (half GET, half SET of random keys) are sent when they are due, those of a millisecond (`--tick`) together,
over 50 connections, and timed from then. They begin
before the work does, so a fork is part of what they feel. The systems run one after the other, in turns, so that the gigabyte
of one does not sit in the other's memory. The data set is given to a real replica, which wants a core of this machine, and to
one that stands for a replica elsewhere (`far_replica`); a sync lasts until the writes that came meanwhile are sent too.
`neighbour` shows what the real one does to clients by filling its memory alone.

Extra memory is the most that the server's processes take over what they took before. It is measured in rounds of its own,
for the measuring stalls the server; there a third of the writes delete a key and a third make a new one. At last
the keys make way for a list, a set, a hash, a sorted set and a stream of as many elements each.

A p99.9 hangs on two or three stalls in a round, so its ratio to that at rest wants many rounds: `--ratios --runs 21` measures
the latency of our server alone, and gives a table of its own for each `--tick`.
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait

from benches.lib.data_server import DataServer, Figures, caption, example, in_turns, table
from tests.lab.programs import ROOT
from benches.lib.local import data_servers
from tests.lab.resp import wait_for
from tests.lab.programs import build_vedette

# Not 1000: that keeps step with the kernel's timer, and a round then meets all of the machine's periodic work or none of it.
TICK_US = 997
REST_S = 8
COLLECTIONS = """
for number = ARGV[1] + 1, ARGV[2] + 1 do
    local word = 'an element of number ' .. number
    redis.call('RPUSH', KEYS[1], word)
    redis.call('SADD', KEYS[2], word)
    redis.call('HSET', KEYS[3], word, word)
    redis.call('ZADD', KEYS[4], number, word)
    redis.call('XADD', KEYS[5], number, 'word', word)
end"""
BUSY = ("BGSAVE", "full sync, replica elsewhere", "full sync, replica on the same cores")
REST = "at rest"
CONTROL = "no sync, another process fills as much memory"


@contextlib.contextmanager
def paced_load(server, options, writes):
    """Requests for as long as the block lasts; after it, what it was given holds their latencies in microseconds."""
    argv = [example("paced_load"), *map(str, (server.port, options.rate, options.keys, options.value, options.tick)), writes]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        process.stdout.readline()
        latencies = {}
        yield latencies
        latencies.update(json.loads(process.communicate(timeout=120)[0]))


@contextlib.contextmanager
def standing_by(script, *words):
    """Gives the call that has a script of this folder do its work. It is started before: that is not to be measured."""
    argv = [os.path.join(ROOT, "benches", "snapshots", script), *map(str, words)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        def work():
            process.stdin.close()
            if not process.stdout.readline():
                sys.exit("%s did not come to its end" % script)

        try:
            process.stdout.readline()
            yield work
        finally:
            process.kill()


def has_arrears(master):
    """Whether a megabyte waits for a replica."""
    return any(int(held) > 1 << 20 for held in re.findall(r"omem=(\d+)", master.call("CLIENT", "LIST", "TYPE", "replica")))


def fill(server, options):
    client, value = server.connection, os.urandom(options.value)
    for begin in range(0, options.keys, 1000):
        keys = [b"key:%d" % number for number in range(begin, min(begin + 1000, options.keys))]
        client.socket.sendall(b"".join(
            b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, len(value), value) for key in keys))
        for _ in keys:
            client.reply()


def save(server):
    server.call("BGSAVE")
    wait_for("it is saved", lambda: server.info("persistence")["rdb_bgsave_in_progress"] == "0", 300)
    if server.info("persistence")["rdb_last_bgsave_status"] != "ok":
        sys.exit("%s could not save in %s" % (server.name, server.home))


def seconds(work):
    begin = time.monotonic()
    work()
    return time.monotonic() - begin


def latency(master, options, note):
    def during(what, work):
        with paced_load(master, options, "overwrite") as latencies:
            took = seconds(lambda: (work(), wait_for("replicas have caught up", lambda: not has_arrears(master), 60)))
        for share, label in (("p50", "p50"), ("p99", "p99"), ("p999", "p99.9"), ("max", "longest")):
            note("%s: %s, ms" % (what, label), latencies[share] / 1000)
        if what in BUSY:
            note("%s: seconds" % what, took)

    during(REST, lambda: time.sleep(REST_S))
    during(BUSY[0], lambda: save(master))
    with standing_by("far_replica", master.port) as sync:
        during(BUSY[1], sync)
    with DataServer(master.name) as replica:
        during(BUSY[2], lambda: replica.follow(master))
    with standing_by("neighbour", options.keys * options.value, REST_S) as fill_memory:
        during(CONTROL, fill_memory)


def bgsave(master, options, note):
    with paced_load(master, options, "overwrite") as latencies:
        took = seconds(lambda: save(master))
    note("seconds", took)
    for share, label in (("p50", "p50"), ("p99", "p99"), ("p999", "p99.9"), ("max", "longest")):
        note("%s, ms" % label, latencies[share] / 1000)


def memory(master, options, note):
    def during(what, work):
        before = most = master.memory_kib()
        with paced_load(master, options, "churn"), ThreadPoolExecutor() as pool:
            working = pool.submit(work)
            while wait([working], 0.25).not_done:
                most = max(most, master.memory_kib())
            working.result()
        note("%s: extra memory, %%" % what, 100 * (most - before) / before)

    during("BGSAVE", lambda: save(master))
    with DataServer(master.name) as replica:
        during("full sync", lambda: replica.follow(master))


def speed(master, _options, note):
    with DataServer(master.name) as replica:
        note("full sync without clients: seconds", seconds(lambda: replica.follow(master)))
    path = os.path.join(master.home, "dump.rdb")
    if not os.path.exists(path):
        save(master)
    master.kill()
    # Some leave the file in the page cache and some do not: all find it there, or this would measure the disk.
    with open(path, "rb") as file:
        while file.read(1 << 20):
            pass
    note("load of its RDB file: seconds", seconds(master.start))


def collections(master, options, note):
    master.call("FLUSHALL", "SYNC")
    for begin in range(0, options.keys, 10000):
        master.call("EVAL", COLLECTIONS, 5, "list", "set", "hash", "zset", "stream", begin, begin + 9999)
    with paced_load(master, options, "overwrite") as latencies:
        took = seconds(lambda: save(master))
    note("BGSAVE of five large collections: longest, ms", latencies["max"] / 1000)
    note("BGSAVE of five large collections: seconds", took)


PARTS = {"latency": latency, "memory": memory, "speed": speed, "collections": collections}


def over_rest(figures, name, what):
    return figures.median(name, what + ": p99.9, ms") / figures.median(name, REST + ": p99.9, ms")


def ratios_table(figures, name):
    def rounds_within_twice(what):
        busy, at_rest = (figures.rows[row + ": p99.9, ms"][name] for row in (what, REST))
        return "%d of %d" % (sum(one <= 2 * other for one, other in zip(busy, at_rest)), len(busy))

    def cells(what):
        shares = [figures.cell(name, "%s: %s, ms" % (what, share)) for share in ("p50", "p99", "p99.9")]
        return [what, *shares, *(("", "") if what == REST else ("%.1f" % over_rest(figures, name, what), rounds_within_twice(what)))]

    return table(["", "p50, ms", "p99, ms", "p99.9, ms", "median p99.9 over that at rest", "rounds within twice their own rest"],
                 map(cells, (REST, *BUSY, CONTROL)))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1000000)
    parser.add_argument("--value", type=int, default=1000, help="bytes, that do not compress")
    parser.add_argument("--rate", type=int, default=20000, help="requests a second")
    parser.add_argument("--tick", type=int, default=TICK_US, help="microseconds whose requests are due together")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--only", choices=data_servers(), action="append")
    parser.add_argument("--part", choices=PARTS, action="append")
    parser.add_argument("--ratios", action="store_true", help="the latency of our server alone, beside that at rest")
    parser.add_argument("--bgsave", action="store_true", help="only BGSAVE under load, as a table of its own")
    options = parser.parse_args()
    if options.ratios:
        if options.only or options.part:
            parser.error("--ratios chooses system and part itself: leave out --only and --part")
        options.only, options.part = ["vedette"], ["latency"]
    build_vedette(examples=True)
    figures, parts = Figures(options.only or data_servers()), options.part or PARTS
    steps = [bgsave] if options.bgsave else [PARTS[part] for part in parts]
    for run in range(options.runs):
        print("run %d" % (run + 1))
        for name in in_turns(figures.names, run):
            with DataServer(name) as master:
                fill(master, options)
                for step in steps:
                    # What the disk still owes to the round before is not this one's.
                    os.sync()
                    step(master, options, lambda row, value: figures.note(name, row, value))
    command = "python3 -m benches.snapshots.big_dataset --keys %d --value %d --rate %d --tick %d --runs %d" % (
        options.keys, options.value, options.rate, options.tick, options.runs)
    if options.bgsave:
        text = caption(command + " --bgsave") + figures.table()
    elif options.ratios:
        text = caption(command + " --ratios", with_peers=False) + ratios_table(figures, "vedette")
    else:
        text = caption(command) + figures.table()
        for what in (*BUSY, CONTROL) if "latency" in parts else ():
            ratios = ("%.1f" % over_rest(figures, name, what) for name in figures.names)
            text += "| **%s: p99.9 over that at rest** | %s |\n" % (what, " | ".join(ratios))
    print(text)


if __name__ == "__main__":
    main()
