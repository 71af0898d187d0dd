"""How the durations of a full sync, a start and a slot move grow with the number of keys, beside Valkey and Redis.

    python3 -m benches.cluster.key_scaling [--keys 1000000 10000000] [--value 32] [--runs 3] [--standalone]

One shard holds all keys and another is empty. Each has one replica, no persistence and no clients, and a failure is detected
after 1 s. The replica of the full shard restarts without data and syncs, then saves and restarts with its file. Last, a
quarter of the slots move. `--standalone` measures the sync and the start in a group without cluster mode.
The exit status is 1 if Vedette replaced a master.
"""

import argparse
import pathlib
import sys
import time
from collections.abc import Callable

from benches.lib.clusters import (
    SLOT_COUNT,
    Cluster,
    Layout,
    add_peer_options,
    command,
    owner_by,
    poll,
    systems,
)
from benches.lib.data_server import Figures, caption, in_turns, table
from benches.lib.local import ask, info
from tests.lab.programs import build_vedette

FLAGS = ("--appendonly", "no", "--enable-debug-command", "yes")
# DEBUG POPULATE blocks the server, so one call must end well within the failure timeout.
FILL_STEP = 50_000
MOVED_SLOTS = SLOT_COUNT // 4
TIMEOUT_SECONDS = 600


def seconds_until(what: str, condition: Callable[[], bool]) -> float:
    start = time.monotonic()
    if not poll(condition, TIMEOUT_SECONDS, interval=0.01):
        raise TimeoutError(f"not within {TIMEOUT_SECONDS} s: {what}")
    return time.monotonic() - start


def full_sync(cluster: Cluster, keys: int) -> float:
    """Timed from the start of the transfer, because stock servers connect and fork on timers."""
    _, replica = cluster.shards[0]

    def has_begun() -> bool:
        link = info(replica, "replication")
        return link.get("master_sync_in_progress") == "1" or link.get("master_link_status") == "up"

    cluster.kill(replica)
    pathlib.Path(cluster.home(replica), "dump.rdb").unlink(missing_ok=True)
    cluster.spawn(replica)
    seconds_until("the sync begins", has_begun)
    return seconds_until("the replica has all keys", lambda: ask(replica, "DBSIZE") == keys)


def start(cluster: Cluster, keys: int) -> float:
    _, replica = cluster.shards[0]
    seconds_until("the replica has saved", lambda: ask(replica, "SAVE", timeout=TIMEOUT_SECONDS) == "OK")
    cluster.kill(replica)
    cluster.spawn(replica)
    loaded = {"loading": "0", "rdb_last_load_keys_loaded": str(keys)}
    return seconds_until("the file is loaded", lambda: loaded.items() <= info(replica, "persistence").items())


def slot_move(cluster: Cluster, keys: int) -> float:
    """Timed until the target owns the slots and its replica has the keys."""
    (source, _), (target, replica) = cluster.shards

    def is_complete() -> bool:
        has_slots = all(owner_by(target, slot) == target for slot in (MOVED_SLOTS - 1, 0))
        return has_slots and ask(replica, "DBSIZE") == command(target, "DBSIZE")

    began = time.monotonic()
    cluster.begin_move(0, MOVED_SLOTS - 1, 0, 1)
    seconds_until("the slots have moved", is_complete)
    seconds = time.monotonic() - began
    seconds_until("each key is in one shard", lambda: command(source, "DBSIZE") + command(target, "DBSIZE") == keys)
    return seconds


def replication_ids(cluster: Cluster) -> list[str]:
    """Of the first masters. Every promotion gives its shard a new one."""
    return [info(master, "replication")["master_replid"] for master, _ in cluster.shards]


def report(figures: Figures, steps: list[str], sizes: list[int], failovers: dict[str, int]) -> str:
    names, rows = figures.names, []
    for step in steps:
        labels = [f"{step}, {keys:,} keys: seconds" for keys in sizes]
        for label in labels:
            ours, *peers = (figures.median(name, label) for name in names)
            rows.append([label, *(figures.cell(name, label) for name in names), f"{ours / min(peers):.2f}" if peers else ""])
        growth = (figures.median(name, labels[-1]) / figures.median(name, labels[0]) * sizes[0] / sizes[-1] for name in names)
        rows.append([f"{step}: growth of the time per key", *(f"{factor:.2f}" for factor in growth), ""])
    rows.append(["failovers", *(str(failovers[name]) for name in names), ""])
    return table(["", *names, "Ratio to the better peer"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_peer_options(parser)
    parser.add_argument("--keys", type=int, nargs="+", default=[1_000_000, 10_000_000])
    parser.add_argument("--value", type=int, default=32, help="bytes per value")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--standalone", action="store_true")
    options = parser.parse_args()
    build_vedette()
    is_cluster = not options.standalone
    layout = Layout(((0, SLOT_COUNT - 1),), empty_shards=int(is_cluster), replicas=1, flags=FLAGS, is_cluster=is_cluster)
    steps = {"full sync": full_sync, "start": start} | ({"slot move": slot_move} if is_cluster else {})
    factories = systems(options.valkey, options.redis)
    figures, failovers = Figures(factories), dict.fromkeys(factories, 0)
    for run in range(options.runs):
        for keys in options.keys:
            for name in in_turns(factories, run):
                with factories[name](layout) as cluster:
                    for part, first in enumerate(range(0, keys, FILL_STEP)):
                        count = min(FILL_STEP, keys - first)
                        command(cluster.data_ports[0], "DEBUG", "POPULATE", count, f"key{part:04}", options.value)
                    for step, measure in steps.items():
                        seconds_until("the replicas are in sync", cluster.is_ready)
                        before = replication_ids(cluster)
                        figures.note(name, f"{step}, {keys:,} keys: seconds", measure(cluster, keys))
                        failovers[name] += len(set(before) - set(replication_ids(cluster)))
    arguments = f"--value {options.value} --runs {options.runs}" + ("" if is_cluster else " --standalone")
    text = caption(f"python3 -m benches.cluster.key_scaling {arguments}", with_peers=False)
    text += report(figures, list(steps), options.keys, failovers)
    print(text)
    sys.exit(int(failovers["Vedette"] > 0))


if __name__ == "__main__":
    main()
