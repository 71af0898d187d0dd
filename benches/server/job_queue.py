"""Server CPU time per job while many workers wait in BRPOP, in Vedette, Redis and Valkey.

    python3 -m benches.server.job_queue [--workers 5000] [--queues 10] [--jobs 10000] [--runs 3] [--row TEXT]

A job is one LPUSH, its delivery to a worker, and that worker's next BRPOP. The producer sends the next job when the last
one has been delivered, so nothing is pipelined and system calls count in full. `redis-server` and `valkey-server` come from
target/peers, and the servers alternate within each run.
"""

import argparse
import contextlib
import random
import resource
import select
import socket
import struct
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
from tests.lab.programs import build_vedette, select_peer
from tests.lab.resp import encode, wait_for

FEW_WORKERS = 50
CONNECT_BATCH = 250
TIMED_OUT = b"*-1\r\n"


@dataclass(frozen=True)
class Workload:
    workers: int
    # Each worker waits on one queue instead of on all of them.
    is_dedicated: bool = False
    is_shuffled: bool = False
    timeout: int = 0

    def request(self, worker: int, queues: list[str]) -> bytes:
        keys = [queues[worker % len(queues)]] if self.is_dedicated else list(queues)
        if self.is_shuffled:
            random.Random(worker).shuffle(keys)
        return encode("BRPOP", *keys, self.timeout)


class Workers:
    """Connections that send their BRPOP again after each reply."""

    def __init__(self) -> None:
        self.poll = select.epoll()
        self.connections: dict[int, tuple[socket.socket, bytes]] = {}

    def connect(self, port: int, request: bytes) -> None:
        connection = socket.create_connection(("127.0.0.1", port))
        # Closing with a reset leaves no port in TIME_WAIT for the next measurement.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connections[connection.fileno()] = connection, request
        self.poll.register(connection, select.EPOLLIN)
        connection.sendall(request)

    def receive(self, seconds: float) -> list[bytes]:
        replies = []
        for descriptor, _ in self.poll.poll(seconds):
            connection, request = self.connections[descriptor]
            replies.append(connection.recv(4096))
            connection.sendall(request)
        return replies

    def await_job(self, payload: str) -> None:
        while replies := self.receive(30):
            if jobs := [reply for reply in replies if reply != TIMED_OUT]:
                if len(jobs) != 1 or not jobs[0].endswith(f"{payload}\r\n".encode()):
                    raise RuntimeError(f"expected the job {payload}, got {jobs!r}")
                return
        raise TimeoutError("no worker received the job")

    def close(self) -> None:
        for connection, _ in self.connections.values():
            connection.close()
        self.poll.close()


def microseconds(name: str, workload: Workload, queues: list[str], jobs: int) -> float:
    limit = str(workload.workers + 100)
    with DataServer(name, "--maxclients", limit) as server, contextlib.closing(Workers()) as workers:

        def are_connected() -> bool:
            workers.receive(0)
            return int(server.info("clients")["connected_clients"]) > len(workers.connections)

        for worker in range(workload.workers):
            workers.connect(server.port, workload.request(worker, queues))
            # A full listen backlog would delay a connection by a second.
            if (workload.workers - 1 - worker) % CONNECT_BATCH == 0:
                wait_for("the workers are connected", are_connected, 60)
        server.call("PING")
        before = processor_seconds(server.process)
        for job in range(jobs):
            payload = f"{job:0100}"
            server.call("LPUSH", queues[job % len(queues)], payload)
            workers.await_job(payload)
        return 1e6 * (processor_seconds(server.process) - before) / jobs


def report(figures: Figures, command: str) -> str:
    ours, *peers = figures.names
    rows = []
    for row in figures.rows:
        ratio = figures.median(ours, row) / min(figures.median(peer, row) for peer in peers)
        rows.append([row, *(figures.cell(name, row) for name in figures.names), f"{ratio:.2f}"])
    return caption(command) + table(["Server CPU time per job, µs", *figures.names, "Ratio to the better peer"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = {"workers": 5000, "queues": 10, "jobs": 10_000, "runs": 3}
    for size, default in sizes.items():
        parser.add_argument(f"--{size}", type=int, default=default)
    parser.add_argument("--row", metavar="TEXT", default="", help="only the rows that contain this text")
    options = parser.parse_args()
    many = options.workers
    if min(options.queues, options.jobs, options.runs) < 1 or many < options.queues:
        parser.error("sizes must be positive, with at least one worker for each queue")
    workloads = {
        f"{many:,} workers on all queues": Workload(many),
        f"{many:,} workers, queues in random order, 2 s timeout": Workload(many, is_shuffled=True, timeout=2),
        f"{many:,} workers on one queue each": Workload(many, is_dedicated=True),
        f"{FEW_WORKERS} workers on all queues": Workload(FEW_WORKERS),
    }
    rows = [row for row in workloads if options.row in row]
    if not rows:
        parser.error("--row must match a row")
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    if descriptors < many + 200:
        parser.error(f"only {descriptors} file descriptors are allowed: raise ulimit -Hn or lower --workers")
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    # Valkey also installs a `redis-server`, so Redis must end up first in PATH.
    select_peer("valkey9")
    select_peer("redis8")
    build_vedette()
    figures = Figures(data_servers())
    queues = [f"queue:{number}" for number in range(options.queues)]
    for run in range(options.runs):
        for row in rows:
            for name in in_turns(figures.names, run):
                figures.note(name, row, microseconds(name, workloads[row], queues, options.jobs))
    text = report(figures, " ".join(["python3 -m benches.server.job_queue", *(f"--{size} {getattr(options, size)}" for size in sizes)]))
    print(text)


if __name__ == "__main__":
    main()
