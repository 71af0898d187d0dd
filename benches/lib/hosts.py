"""A master, two replicas and three sentinels, each in a network namespace of its own, with a pager that counts alerts.

The caller runs in private network and mount namespaces (`enter_namespaces`), and is the client of every fleet.
"""

import http.server
import json
import os
import shutil
import socketserver
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import resp
from programs import VEDETTE

GROUP = "mymaster"
DATA_PORT, SENTINEL_PORT, PAGER_PORT = 6379, 26379, 8000
DOWN_AFTER_MS = 5000
# name: (Vedette's sentinels, bundled servers)
SYSTEMS = {"vedette": (True, True), "vedette+stock": (True, False), "stock-sentinel": (False, False)}


def enter_namespaces() -> None:
    """Starts this program again in private namespaces, so that its links and filters vanish with it."""
    if os.environ.get("BENCH_IN_NAMESPACES"):
        return
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "ip", "nft"))):
        sys.exit("this benchmark needs root, util-linux, iproute2 and nftables")
    os.environ["BENCH_IN_NAMESPACES"] = "1"
    setup = 'mount -t tmpfs none /run && ip link set lo up && exec "$@"'
    os.execvp("unshare", ["unshare", "--net", "--mount", "sh", "-c", setup, "sh", sys.executable, *sys.argv])


def run(command: str, *lines: str) -> None:
    subprocess.run(command.split(), input="\n".join(lines) + "\n", text=True, check=True)


class Pager(socketserver.TCPServer):
    """A PagerDuty receiver. `pages` has the summary of each triggered alert."""

    class Handler(http.server.BaseHTTPRequestHandler):
        server: "Pager"

        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if event["event_action"] == "trigger":
                self.server.pages.append(event["payload"]["summary"])
            self.wfile.write(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    def __init__(self, host: str) -> None:
        super().__init__((host, PAGER_PORT), Pager.Handler)
        self.pages: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Hosts:
    """One fleet on a bridge. Each needs a `number` of its own, from 0 to 255."""

    def __init__(self, system: str, number: int, durability: str) -> None:
        self.vedette, self.bundled = SYSTEMS[system]
        self.durability = durability if self.bundled else "async"
        self.bridge = f"br{number}"
        self.client, *hosts = (f"10.78.{number}.{host}" for host in range(1, 8))
        self.servers, self.sentinels = hosts[:3], hosts[3:]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._connect(hosts)
        self.pager = Pager(self.client)
        self.dir = Path(tempfile.mkdtemp(prefix="fleet-"))

    def _connect(self, hosts: list[str]) -> None:
        run("ip -batch -", f"link add {self.bridge} up type bridge", f"addr add {self.client}/24 dev {self.bridge}")
        for host in hosts:
            run(f"ip netns add {host}")
            run(f"ip link add v{host} up master {self.bridge} type veth peer name eth0 netns {host}")
            run(f"ip -n {host} -batch -", "link set lo up", f"addr add {host}/24 dev eth0", "link set eth0 up")

    def start(self) -> None:
        for host in self.servers + self.sentinels:
            (self.dir / host).mkdir()
        for host in self.servers:
            self._start_server(host)
        resp.wait_for("both replicas are online", self._replicas_online, 60)
        for host in self.sentinels:
            (self._start_vedette_sentinel if self.vedette else self._start_stock_sentinel)(host)
        resp.wait_for("the sentinels know the replicas and each other", self._is_settled, 60)

    def _write(self, name: str, *lines: str) -> str:
        path = self.dir / name
        path.touch(0o600)
        path.write_text("\n".join(lines) + "\n")
        return str(path)

    def _spawn(self, host: str, *argv: str) -> None:
        with open(self.dir / f"{host}.log", "ab") as log:
            self.processes[host] = subprocess.Popen(
                ["ip", "netns", "exec", host, *argv], stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.dir / host
            )

    def _start_server(self, host: str) -> None:
        lines = [f"bind {host}", "protected-mode no", 'save ""', "repl-diskless-sync-delay 0"]
        if host != self.servers[0]:
            lines.append(f"replicaof {self.servers[0]} {DATA_PORT}")
        if self.durability != "async":
            lines += ["appendonly yes", "require-supervision yes"]
        program = [VEDETTE, "server"] if self.bundled else ["redis-server"]
        self._spawn(host, *program, self._write(f"{host}.conf", *lines))

    def _start_vedette_sentinel(self, host: str) -> None:
        group = {
            "name": GROUP,
            "address": f"{self.servers[0]}:{DATA_PORT}",
            "quorum": 2,
            "down-after-milliseconds": DOWN_AFTER_MS,
            "durability": self.durability,
        }
        key_file = self._write(f"{host}.key", "0" * 32)
        settings = {
            "id": self.sentinels.index(host) + 1,
            "bind": host,
            "port": SENTINEL_PORT,
            "dir": str(self.dir / host),
            "protected-mode": False,
            "cluster-secret-file": self._write(f"{host}.secret", "the secret of a temporary fleet of sentinels"),
            "peers": [{"id": n, "address": f"{peer}:{SENTINEL_PORT}"} for n, peer in enumerate(self.sentinels, 1)],
            "masters": [group],
            "webhooks": [
                {"name": "pager", "format": "pagerduty", "url": f"http://{self.client}:{PAGER_PORT}/", "key-file": key_file}
            ],
        }
        lines = (f"{key}: {json.dumps(value)}" for key, value in settings.items())
        self._spawn(host, VEDETTE, "sentinel", "--config", self._write(f"{host}.yaml", *lines))

    def _start_stock_sentinel(self, host: str) -> None:
        path = self._write(
            f"{host}.conf",
            f"bind {host}",
            f"sentinel monitor {GROUP} {self.servers[0]} {DATA_PORT} 2",
            f"sentinel down-after-milliseconds {GROUP} {DOWN_AFTER_MS}",
        )
        self._spawn(host, "redis-server", path, "--sentinel")

    def _replicas_online(self) -> bool:
        links = (resp.info((host, DATA_PORT), "replication").get("master_link_status") for host in self.servers[1:])
        # Servers that require supervision wait for the sentinels.
        return self.durability != "async" or all(link == "up" for link in links)

    def _is_settled(self) -> bool:
        wanted = {"num-slaves": "2", "num-other-sentinels": "2", "flags": "master"}
        replies = (resp.ask((host, SENTINEL_PORT), "SENTINEL", "MASTER", GROUP) for host in self.sentinels)
        return all(wanted.items() <= resp.pairs(reply).items() for reply in replies)

    def master(self) -> str | None:
        """The master's host, from the first sentinel that names one."""
        replies = (resp.ask((host, SENTINEL_PORT), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP) for host in self.sentinels)
        return next((reply[0] for reply in replies if reply), None)

    def drop_packets(self, host: str, percent: int) -> None:
        """Drops packets in both directions, at the receivers, so that a sender learns of it only from TCP."""
        table = f"ip loss_{self.bridge}"
        for receiver in [self.client, *self.servers, *self.sentinels]:
            run(
                "nft -f -" if receiver == self.client else f"ip netns exec {receiver} nft -f -",
                f"add table {table}",
                f"add chain {table} in {{ type filter hook input priority 0; }}",
                f"add rule {table} in ip {'daddr' if receiver == host else 'saddr'} {host} numgen random mod 100 < {percent} drop",
            )

    def limit_bandwidth(self, host: str, mbit: int) -> None:
        """Limits both directions of the host's link, each with a queue of 200 ms."""
        queue = f"root tbf rate {mbit}mbit burst 32k latency 200ms"
        run(f"tc -n {host} qdisc replace dev eth0 {queue}")
        run(f"tc qdisc replace dev v{host} {queue}")

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
        self.pager.shutdown()
        self.pager.server_close()
        if os.environ.get("KEEP"):
            print("kept:", self.dir)
        else:
            shutil.rmtree(self.dir)
