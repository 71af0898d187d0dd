"""Peak memory and tail latency of a full cache whose values grow, with `activedefrag yes`.

A master and its replica are filled to `maxmemory` under allkeys-lru. Clients then send GET and SET at a fixed rate,
with larger values in each phase. The phases include snapshots, a full resync and a failover. The latency covers all
phases, but not the outage between killing the master and promoting the replica.

A fork counts with the copy-on-write size that its server reports, because reading smaps would stall the server.
VEDETTE and VEDETTE_EXAMPLES select existing binaries.
"""

import argparse
import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from benches.lib.data_server import DataServer, Figures, caption, example, in_turns
from benches.lib.local import data_servers, info
from tests.lab.programs import build_vedette, select_peer

FIRST_VALUE_BYTES = 450
FILL_BATCH = 1000
EVENT_SECONDS_MAX = 180
MASTER_PEAK = "Peak memory of the first master / maxmemory"
REPLICA_PEAK = "Peak memory of the promoted replica / maxmemory"
TAIL = "p99.9 latency, ms"


def fill(server: DataServer) -> int:
    """Writes keys until the first eviction, and returns their number."""
    keys = 0
    request = b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"
    while server.info("stats")["evicted_keys"] == "0":
        value = os.urandom(FIRST_VALUE_BYTES)
        names = (b"key:%d" % number for number in range(keys, keys + FILL_BATCH))
        server.connection.socket.sendall(b"".join(request % (len(name), name, len(value), value) for name in names))
        if server.connection.file.read(5 * FILL_BATCH) != b"+OK\r\n" * FILL_BATCH:
            raise RuntimeError(f"{server.name} refused a write")
        keys += FILL_BATCH
    return keys


def peak_bytes(server: DataServer) -> int:
    """The larger of the process's own peak and its current size with its fork."""
    pid = server.process.pid
    status = Path(f"/proc/{pid}/status").read_text().split()
    resident, peak = (int(status[status.index(name) + 1]) * 1024 for name in ("VmRSS:", "VmHWM:"))
    if Path(f"/proc/{pid}/task/{pid}/children").read_text():
        resident += int(info(server.port, "persistence").get("current_cow_size", 0))
    return max(resident, peak)


def snapshot(server: DataServer) -> Callable[[], bool]:
    """Starts BGSAVE, and returns a test for its success."""
    server.call("BGSAVE")
    saved = {"rdb_bgsave_in_progress": "0", "rdb_last_bgsave_status": "ok"}
    return lambda: saved.items() <= server.info("persistence").items()


def resync(master: DataServer, replica: DataServer) -> Callable[[], bool]:
    """Forces a full sync by giving the replica a new replication ID, and returns a test for its end."""
    syncs = master.info("stats")["sync_full"]
    replica.call("REPLICAOF", "NO", "ONE")
    replica.call("REPLICAOF", "127.0.0.1", master.port)
    return lambda: (master.info("stats")["sync_full"] != syncs
                    and info(replica.port, "replication").get("master_link_status") == "up")


class Run:
    """The measurements of one product."""

    def __init__(self, options: argparse.Namespace, keys: int) -> None:
        self.options, self.keys = options, keys
        self.refused = 0
        self.peaks: Counter[DataServer] = Counter()
        self.latencies: Counter[int] = Counter()

    def phase(self, servers: list[DataServer], value_bytes: int, event: Callable[[], Callable[[], bool]]) -> None:
        """Loads the first server until the phase's time has passed and its event has ended."""
        # Twice the keys that fit, so that writes both overwrite and evict.
        arguments = [servers[0].port, self.options.rate, 2 * self.keys, value_bytes, 1000, "overwrite", "histogram"]
        argv = [example("paced_load"), *map(str, arguments)]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
            load.stdout.readline()
            end, has_ended = time.monotonic() + self.options.seconds, event()
            while time.monotonic() < end or not has_ended():
                if time.monotonic() > end + EVENT_SECONDS_MAX:
                    raise TimeoutError(f"{servers[0].name}: the phase with {value_bytes} bytes did not end")
                self.peaks |= Counter({server: peak_bytes(server) for server in servers})
                time.sleep(0.1)
            summary, histogram, refused = load.communicate(timeout=60)[0].splitlines()
        self.refused += int(refused)
        self.latencies.update(dict(json.loads(histogram)))
        print(f"  {value_bytes} bytes: peaks {[peak >> 20 for peak in self.peaks.values()]} MiB, {summary}", flush=True)

    def percentile_ms(self, fraction: float) -> float:
        latencies = sorted(self.latencies.elements())
        return latencies[int((len(latencies) - 1) * fraction)] / 1000


def measure(name: str, options: argparse.Namespace, figures: Figures) -> None:
    limit = options.megabytes << 20
    # The threshold is the default at 1 GB. The output limit lets every product finish its resync.
    flags = ["--maxmemory", str(limit), "--maxmemory-policy", "allkeys-lru", "--activedefrag", "yes",
             "--active-defrag-ignore-bytes", str(limit * 100 // 1024),
             "--client-output-buffer-limit", "replica", "0", "0", "0"]
    with DataServer(name, *flags) as master, DataServer(name, *flags) as replica:
        run = Run(options, fill(master))
        replica.follow(master)
        both = [master, replica]
        run.phase(both, 700, lambda: snapshot(master))
        run.phase(both, 1000, lambda: resync(master, replica))
        run.phase(both, 1500, lambda: snapshot(replica))
        run.phase(both, 2200, lambda: snapshot(master))
        master.kill()
        replica.call("REPLICAOF", "NO", "ONE")
        run.phase([replica], 3300, lambda: snapshot(replica))
        figures.note(name, MASTER_PEAK, run.peaks[master] / limit)
        figures.note(name, REPLICA_PEAK, run.peaks[replica] / limit)
        figures.note(name, "Writes refused with OOM", run.refused)
        figures.note(name, "p99 latency, ms", run.percentile_ms(0.99))
        figures.note(name, TAIL, run.percentile_ms(0.999))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1024, help="maxmemory")
    parser.add_argument("--rate", type=int, default=20000, help="requests per second, half of them writes")
    parser.add_argument("--seconds", type=float, default=12, help="minimum length of each of the 5 phases")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--no-peers", action="store_true", help="measure only Vedette")
    options = parser.parse_args()
    build_vedette(examples=True)
    # Redis comes last, because Valkey also installs a redis-server.
    select_peer("valkey9")
    select_peer("redis8")
    figures = Figures(["vedette"] if options.no_peers else data_servers())
    for number in range(options.runs):
        for name in in_turns(figures.names, number):
            measure(name, options, figures)
    sizes = " ".join(f"--{name} {getattr(options, name)}" for name in ("megabytes", "rate", "seconds", "runs"))
    print(caption(f"python3 -m benches.memory.shifting_cache {sizes}", not options.no_peers) + figures.table())
    for row in () if options.no_peers else (MASTER_PEAK, REPLICA_PEAK, TAIL):
        ours, *peers = (figures.median(name, row) for name in figures.names)
        print(f"{row}: {ours / min(peers):.2f} of the better peer")


if __name__ == "__main__":
    main()
