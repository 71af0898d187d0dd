"""A fleet in network namespaces, with a pager that counts alerts. The caller is the client of every fleet."""

import http.server
import json
import os
import socketserver
import threading

from tests.lab.fleet import Fleet, Json
from tests.lab.machines import Lab, Machine
from tests.lab.programs import command

PAGER_PORT = 8000
SYSTEMS = {"vedette": "vedette", "vedette+stock": "vedette+redis", "stock-sentinel": "redis-sentinel"}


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


class PagedFleet(Fleet):
    """Each needs a `number` of its own, from 0 to 255."""

    password = None
    down_after_ms = 5000

    def __init__(self, system: str, number: int, durability: str) -> None:
        self.number = number
        super().__init__(Lab(True, faults=False, number=number), SYSTEMS[system])
        if self.bundled and durability != "async":
            self.durability, self.directives = durability, ("appendonly yes", "require-supervision yes")
        self.client = f"{self.lab.net}.1"
        self.pager = Pager(self.client)

    def add_machine(self, name: str, number: int) -> Machine:
        return self.lab.add(f"{name}-{self.number}", number)

    def group_settings(self, name: str) -> Json:
        """With the default anti-flap limit."""
        return {key: value for key, value in super().group_settings(name).items() if key != "failovers-max"}

    def monitored(self) -> Json:
        url, key_file = f"http://{self.client}:{PAGER_PORT}/", self.write("pagerduty.key", "0" * 32)
        return super().monitored() | {"webhooks": [{"name": "pager", "format": "pagerduty", "url": url, "key-file": key_file}]}

    def await_replication(self) -> None:
        # Servers that require supervision wait for the sentinels.
        if self.durability == "async":
            super().await_replication()

    def master_host(self) -> str | None:
        return (self.first_named() or (None,))[0]

    def drop_packets(self, host: str, percent: int) -> None:
        """Drops packets in both directions, at the receivers, so that a sender learns of it only from TCP."""
        table = f"ip loss_{self.number}"
        for receiver in [None, *self.data, *self.sentinels]:
            side = "daddr" if receiver and receiver.ip == host else "saddr"
            rules = (
                f"add table {table}\nadd chain {table} in {{ type filter hook input priority 0; }}\n"
                f"add rule {table} in ip {side} {host} numgen random mod 100 < {percent} drop\n"
            )
            command(*(["ip", "netns", "exec", receiver.name] if receiver else []), "nft", "-f", "-", text=rules)

    def limit_bandwidth(self, machine: Machine, mbit: int) -> None:
        """Limits both directions of the machine's link, each with a queue of 200 ms."""
        queue = f"root tbf rate {mbit}mbit burst 32k latency 200ms"
        command(*f"tc -n {machine.name} qdisc replace dev eth0 {queue}".split())
        command(*f"tc qdisc replace dev v{machine.name} {queue}".split())

    def close(self) -> None:
        self.lab.close(bool(os.environ.get("KEEP")))
        self.pager.shutdown()
        self.pager.server_close()
