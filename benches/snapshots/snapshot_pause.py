"""The longest time that a client waits for one answer while a snapshot is written.

    python3 -m benches.snapshots.snapshot_pause [--keys 1000000] [--runs 5] [--peer redis8]

One client sends GET and SET of random keys, one at a time, first with the server at rest and then from BGSAVE to its
end. `vedette server` walks its keys in slices; redis-server forks, and says itself how long that held it
(latest_fork_usec).
"""

import argparse
import gc
import os
import random
import shutil
import socket
import statistics
import subprocess
import tempfile
import time

from tests.lab.resp import encode
from tests.lab.programs import VEDETTE
from benches.lib.local import ask, free_ports
from tests.lab.resp import wait_for
from tests.lab.programs import PEER_HELP, PEERS, build_vedette, peer_version, select_peer


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def fill(self, keys):
        for begin in range(0, keys, 1000):
            end = min(begin + 1000, keys)
            self.socket.sendall(b"".join(encode("SET", "key:%d" % n, b"v" * 64) for n in range(begin, end)))
            left = 5 * (end - begin)
            while left:
                left -= len(self.socket.recv(left))

    def wait_of(self, request):
        """Milliseconds until the answer (all answers here fit one segment)."""
        begin = time.perf_counter()
        self.socket.sendall(request)
        self.socket.recv(65536)
        return (time.perf_counter() - begin) * 1000

    def info(self, section, field):
        self.socket.sendall(encode("INFO", section))
        text = self.socket.recv(65536).decode()
        for line in text.splitlines():
            if line.startswith(field + ":"):
                return line.partition(":")[2]
        raise RuntimeError("INFO %s has no %s" % (section, field))


def waits_while(client, keys, goes_on):
    waits, count = [], 0
    while True:
        key = "key:%d" % random.randrange(keys)
        waits.append(client.wait_of(encode("GET", key)))
        waits.append(client.wait_of(encode("SET", key, b"w" * 64)))
        count += 1
        if count % 100 == 0 and not goes_on():
            return waits


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1000000)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    options = parser.parse_args()
    select_peer(options.peer)
    build_vedette()
    gc.disable()
    folder = tempfile.mkdtemp(prefix="snapshot-pause-")
    ports = dict(zip(["vedette server", "redis-server"], free_ports(2)))
    servers, found = [], {name: {"rest": [], "longest": [], "late": [], "took": [], "fork": []} for name in ports}
    try:
        for (name, port), argv in zip(ports.items(), ([VEDETTE, "server"], ["redis-server"])):
            home = os.path.join(folder, name.replace(" ", "-"))
            os.mkdir(home)
            argv = argv + ["--port", str(port), "--bind", "127.0.0.1", "--dir", home, "--save", "", "--appendonly", "no"]
            with open(home + ".log", "wb") as log:
                servers.append(subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        clients = {}
        for name, port in ports.items():
            wait_for("%s answers" % name, lambda: ask(port, "PING") == "PONG", 15)
            clients[name] = Client(port)
            clients[name].fill(options.keys)
        for run in range(options.runs):
            for name, client in clients.items():
                of = found[name]
                until = time.monotonic() + 1
                of["rest"].append(max(waits_while(client, options.keys, lambda: time.monotonic() < until)))
                begin = time.monotonic()
                first = client.wait_of(encode("BGSAVE"))
                waits = [first] + waits_while(
                    client, options.keys, lambda: client.info("persistence", "rdb_bgsave_in_progress") == "1")
                of["took"].append(time.monotonic() - begin)
                of["longest"].append(max(waits))
                of["late"].append(statistics.quantiles(waits, n=1000)[-1])
                of["fork"].append(int(client.info("stats", "latest_fork_usec")) / 1000)
                print("run %d  %-15s longest %.1f ms (at rest %.1f ms), 99.9th %.2f ms, fork %.1f ms, %.1f s" % (
                    run + 1, name, of["longest"][-1], of["rest"][-1], of["late"][-1], of["fork"][-1], of["took"][-1]),
                    flush=True)
    finally:
        for server in servers:
            if server.poll() is None:
                server.kill()
            server.wait()
        shutil.rmtree(folder, ignore_errors=True)

    peer = " --peer " + options.peer if options.peer else ""
    text = "\n`python3 -m benches.snapshots.snapshot_pause --keys %d --runs %d%s`, %s, %d cores shared with the client, %s; medians.\n\n" % (
        options.keys, options.runs, peer, time.strftime("%Y-%m-%d"), os.cpu_count(), peer_version())
    text += "| | longest wait at rest | longest wait during BGSAVE | 99.9th percentile | fork | BGSAVE takes |\n"
    text += "|---|---|---|---|---|---|\n"
    for name, of in found.items():
        middle = {what: statistics.median(values) for what, values in of.items()}
        fork = "%.1f ms" % middle["fork"] if middle["fork"] else "none"
        text += "| %s | %.1f ms | %.1f ms | %.2f ms | %s | %.1f s |\n" % (
            name, middle["rest"], middle["longest"], middle["late"], fork, middle["took"])
    print(text)


if __name__ == "__main__":
    main()
