"""Faults and slot moves in Vedette, Valkey and Redis clusters: 3 shards, 2 replicas each, node timeout 1000 ms.

    python3 -m benches.cluster.faults --valkey PATH --redis PATH [--runs 3] [--scenario NAME]

The peers need atomic slot migration: Valkey 9 and Redis 8.4 or later. Each scenario gets a new cluster with the
append-only file on, and the systems alternate. One writer per shard confirms each write with WAIT 1. The exit status is 1 if Vedette breaks a guarantee.
"""

import argparse
import contextlib
import os
import statistics
import sys
import time

from benches.cluster.cluster_load import Writer, count_missing, keys_in, load
from benches.lib.clusters import RANGES, owner_by, poll, systems, tag_in
from benches.lib.data_server import in_turns
from benches.lib.local import Connection, info
from tests.lab.programs import build_vedette
from tests.lab.resp import ReplyError

MOVING = (0, 2730)
MOVED_KEYS = 200_000
RECOVERY_S = 20
RESTART_AFTER_S = 3

# The rows of the table. Times are medians, the others are sums, and any of those for Vedette breaks a guarantee.
OUTAGE, MOVE_TIME, MOVE_GAP = "outage, ms", "duration, ms", "longest write gap in the moving slots, ms"
TIMES = (OUTAGE, MOVE_TIME, MOVE_GAP)
LOST, OTHERS, STALE_ACKS = "confirmed writes lost", "errors on other shards", "writes acknowledged by the old master"
DOWN, UNFINISHED = f"runs not serving after {RECOVERY_S} s", f"runs with the move unfinished after {RECOVERY_S} s"
ERRORS = "errors other than MOVED"


@contextlib.contextmanager
def writing(cluster, **options):
    """One writer per shard. The first one's slot is among the moving slots."""
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(Writer(cluster, tag_in(*slots), **options)) for slots in (MOVING, *RANGES[1:])]
        time.sleep(1)
        yield writers


def confirmed(writers):
    return [key for writer in writers for key in writer.confirmed]


def errors(writers):
    return sum(sum(writer.errors.values()) for writer in writers)


def outage_ms(writer, since, old_master):
    if not poll(lambda: writer.first_ack_after(since, old_master), RECOVERY_S, 0.02):
        return None
    return 1000 * (writer.first_ack_after(since, old_master) - since)


def kill_master(cluster):
    master = cluster.shards[0][0]
    with writing(cluster) as writers:
        since = time.monotonic()
        cluster.kill(master)
        outage = outage_ms(writers[0], since, master)
        time.sleep(1)
    return {OUTAGE: outage, OTHERS: errors(writers[1:]), LOST: count_missing(cluster, confirmed(writers))}


def kill_all_masters(cluster):
    masters = [shard[0] for shard in cluster.shards]
    with writing(cluster) as writers:
        since = time.monotonic()
        for master in masters:
            cluster.kill(master)
        pairs = list(zip(writers, masters, strict=True))
        is_back = poll(lambda: all(writer.first_ack_after(since, old) for writer, old in pairs), RECOVERY_S, 0.02)
    if not is_back:
        return {OUTAGE: None, DOWN: 1, LOST: None}
    outage = max(outage_ms(writer, since, old) for writer, old in pairs)
    return {OUTAGE: outage, DOWN: 0, LOST: count_missing(cluster, confirmed(writers))}


def resume_master(cluster):
    """Sends 80 writes to a hung master after its successor has acknowledged one, and then lets it run."""
    master = cluster.shards[0][0]
    with writing(cluster, deadline_s=0.25) as writers:
        connections = [Connection(master, 10) for _ in range(4)]
        for connection in connections:
            connection.call("PING")
        since = time.monotonic()
        cluster.hang(master)
        if outage_ms(writers[0], since, master) is None:
            raise TimeoutError("the hung master was not replaced")
        for connection in connections:
            for number in range(20):
                connection.send("SET", f"{writers[0].tag}:late:{number}", "x")
        cluster.resume(master)
        acknowledged = 0
        for connection in connections:
            for _ in range(20):
                with contextlib.suppress(OSError, ReplyError):
                    acknowledged += connection.reply() == "OK"
            connection.close()
        time.sleep(1)
    return {STALE_ACKS: acknowledged, LOST: count_missing(cluster, confirmed(writers))}


def restart_empty(cluster):
    master, keys = cluster.shards[0][0], keys_in(*RANGES[0], 5000)
    load(master, keys)
    with writing(cluster) as writers:
        cluster.kill(master)
        cluster.erase_data(master)
        cluster.spawn(master)
        time.sleep(RESTART_AFTER_S)
        since = time.monotonic()
        poll(lambda: writers[0].first_ack_after(since), RECOVERY_S, 0.02)
    return {LOST: count_missing(cluster, keys + confirmed(writers))}


def move(cluster):
    target, keys = cluster.shards[1][0], keys_in(*MOVING, MOVED_KEYS)
    load(cluster.shards[0][0], keys)
    with writing(cluster) as writers:
        since = time.monotonic()
        cluster.begin_move(*MOVING, 0, 1)
        if not poll(lambda: owner_by(target, MOVING[0]) == target, 60, 0.01):
            raise TimeoutError("the move did not finish")
        took = time.monotonic() - since
        # The source deletes the keys afterwards, which can delay writes too.
        time.sleep(2)
    return {
        MOVE_TIME: 1000 * took,
        MOVE_GAP: writers[0].longest_gap_ms(since),
        ERRORS: errors(writers),
        LOST: count_missing(cluster, keys + confirmed(writers)),
    }


def interrupted_move(victim_of, at_handover=False):
    """Kills a process when the target has taken 4 MB of the keys, or as soon as it owns the slots."""

    def scenario(cluster):
        target, victim = cluster.shards[1][0], victim_of(cluster)
        if victim is None:
            return {UNFINISHED: None, LOST: None}
        keys = keys_in(*MOVING, MOVED_KEYS)
        load(cluster.shards[0][0], keys)

        def used_bytes():
            return int(info(target, "memory").get("used_memory", 0))

        def is_due():
            return owner_by(target, MOVING[0]) == target if at_handover else used_bytes() > before + 4_000_000

        with writing(cluster) as writers:
            before = used_bytes()
            cluster.begin_move(*MOVING, 0, 1)
            if not poll(is_due, 60):
                raise TimeoutError("the move made no progress")
            cluster.kill(victim)
            time.sleep(RESTART_AFTER_S)
            cluster.spawn(victim)
            is_done = poll(lambda: cluster.agreed_owner(MOVING[0]) in cluster.shards[1], RECOVERY_S, 0.1)
            since = time.monotonic()
            poll(lambda: all(writer.first_ack_after(since) for writer in writers), RECOVERY_S, 0.02)
        return {UNFINISHED: int(not is_done), LOST: count_missing(cluster, keys + confirmed(writers))}

    return scenario


SCENARIOS = {
    "kill-master": kill_master,
    "kill-all-masters": kill_all_masters,
    "resume-master": resume_master,
    "restart-empty": restart_empty,
    "move": move,
    "move-kill-source": interrupted_move(lambda cluster: cluster.shards[0][0]),
    "move-kill-target": interrupted_move(lambda cluster: cluster.shards[1][0]),
    "move-kill-leader": interrupted_move(lambda cluster: cluster.coordinator()),
    "handover-kill-target": interrupted_move(lambda cluster: cluster.shards[1][0], at_handover=True),
}


def cell(row, values):
    values = [value for value in values if value is not None]
    if not values:
        return "n/a"
    if row in TIMES:
        return f"{statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})"
    return f"{sum(values):,}"


def report(figures, names, runs, failures):
    text = f"\n`python3 -m benches.cluster.faults --runs {runs}`, {time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores. Times are medians"
    text += " (smallest to largest), and counts are\nsums over the runs. The ratio is Vedette's median to that of the better peer.\n\n"
    text += f"| Scenario | Figure | {' | '.join(names)} | Ratio |\n|---|---|{'--:|' * (len(names) + 1)}\n"
    for (scenario, row), by_name in figures.items():
        ours, *peers = ([value for value in by_name.get(name, []) if value is not None] for name in names)
        medians = [statistics.median(values) for values in peers if values]
        ratio = f"{statistics.median(ours) / min(medians):.2f}" if row in TIMES and ours and medians else ""
        cells = " | ".join(cell(row, by_name.get(name, [])) for name in names)
        text += f"| `{scenario}` | {row} | {cells} | {ratio} |\n"
    if failures:
        text += "\nRuns that gave no figures:\n\n" + "".join(f"- {name}, `{scenario}`: {why}\n" for name, scenario, why in failures)
    return text


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--valkey", metavar="PATH", help="valkey-server")
    parser.add_argument("--redis", metavar="PATH", help="redis-server")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--scenario", choices=SCENARIOS, action="append")
    options = parser.parse_args()
    build_vedette()
    factories, figures, failures = systems(options.valkey, options.redis), {}, []
    for run in range(options.runs):
        for scenario in options.scenario or SCENARIOS:
            for name in in_turns(factories, run):
                try:
                    with factories[name]() as cluster:
                        result = SCENARIOS[scenario](cluster)
                except (OSError, ReplyError, RuntimeError) as error:
                    failures.append((name, scenario, error))
                    result = {}
                print(f"run {run + 1}  {scenario:21} {name:14} {result or failures[-1][2]}", flush=True)
                for row, value in result.items():
                    figures.setdefault((scenario, row), {}).setdefault(name, []).append(value)
    text = report(figures, list(factories), options.runs, failures)
    print(text)
    ours = [(row, value) for (_, row), by_name in figures.items() for value in by_name.get("Vedette", [])]
    is_broken = any(value is None or (value and row not in TIMES) for row, value in ours)
    sys.exit(int(is_broken or any(name == "Vedette" for name, *_ in failures)))


if __name__ == "__main__":
    main()
