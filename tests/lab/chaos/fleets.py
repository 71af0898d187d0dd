"""Three data servers and three sentinels of one system, each on a machine of its own, and two machines of
clients; what watches them; and what they hold in the end. Knows nothing of the faults."""

import http.server
import json
import os
import threading
import time

from tests.lab.fleet import PASSWORD, Fleet
from tests.lab.programs import python
from tests.lab.resp import Connection, ReplyError, ask

DOWN_AFTER_MS = Fleet.down_after_ms
HOOK_PORT = 8080
DISK_MB = 48
# The pause of each client between two operations.
PACE_MS = 20


class ChaosFleet(Fleet):
    failover_timeout_ms = 10000
    own_clocks = True

    def __init__(self, lab, system, extra=None, directives=()):
        """`extra`: more settings for the group; `directives`: more lines for the data servers."""
        super().__init__(lab, system)
        self.extra, self.directives = extra or {}, directives
        self.clients = [lab.add("c%d" % n, 30 + n) for n in (1, 2)]

    def start(self):
        for machine in self.data if self.lab.real else ():
            machine.small_disk(DISK_MB)
        super().start()
        # Redis Sentinel learns of its peers by hello messages; each system gets the same calm.
        time.sleep(2)

    def directives_of(self, machine):
        lines = ["protected-mode no", "appendonly yes", "replica-announce-ip " + machine.ip, *self.directives]
        if not self.vedette:
            # What Redis' documentation recommends beside Sentinel.
            lines += ["min-replicas-to-write 1", "min-replicas-max-lag 10"]
        if not self.bundled:
            lines.append("enable-debug-command yes")
        return lines

    def group_settings(self, name):
        return super().group_settings(name) | self.extra

    def monitored(self):
        webhook = {"name": "chaos", "url": "http://%s:%d/" % (self.host(), HOOK_PORT), "severity": "verbose"}
        return super().monitored() | {"webhooks": [webhook]}

    def host(self):
        """Where the watcher is reached: it stands on the bridge and is never cut off."""
        return self.lab.net + ".1"

    def history(self, machine):
        return os.path.join(self.lab.dir, machine.name + ".history")

    def start_clients(self, round_name="0", pace_ms=PACE_MS):
        servers = ["%s:%d" % self.address(machine) for machine in [self.master()] + self.sentinels]
        for machine in self.clients:
            machine.spawn(machine.name, [*python("tests.lab.chaos.client"), machine.name, round_name, str(pace_ms), self.history(machine)] + servers)

    def end_clients(self):
        """All records of all clients."""
        for machine in self.clients:
            machine.processes[machine.name].stdin.close()
        records = []
        for machine in self.clients:
            if machine.processes[machine.name].wait(60):
                raise RuntimeError("the clients of %s failed, see its log" % machine.name)
            with open(self.history(machine)) as file:
                records += [json.loads(line) for line in file]
        return records

    def clock(self, machine):
        """What its process takes for the time, in Unix seconds; None when it does not say."""
        text = ask(self.address(machine), "INFO", "server", password=PASSWORD if machine in self.data else None) or ""
        said = [line.split(":")[1] for line in text.split("\r\n") if line.startswith("server_time_usec:")]
        return int(said[0]) / 1e6 if said else None

    def holds(self, round_name="0"):
        """What the master holds of that round's clients, as checks.py wants it."""
        connection = Connection(self.address(self.master()), 20, PASSWORD)
        try:
            keys, cursor = set(), "0"
            while True:
                cursor, some = connection.call("SCAN", cursor, "COUNT", 1000)
                keys.update(key for key in some if key.startswith(round_name + ":"))
                if cursor == "0":
                    break
            return {
                "keys": keys,
                "lists": {key: connection.call("LRANGE", key, 0, -1) for key in keys if ":list:" in key},
                "counters": {key: connection.call("GET", key) for key in keys if ":counter:" in key},
            }
        finally:
            connection.close()


class Watcher:
    """Samples what the sentinels publish, subscribes to their events, and receives their webhooks."""

    def __init__(self, fleet):
        self.fleet, self.samples, self.events, self.received = fleet, [], [], []
        self.over, self.refuses = threading.Event(), False
        watcher = self

        class Receiver(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers.get("content-length") or 0)).decode()
                if not watcher.refuses:
                    watcher.received.append((self.headers.get("webhook-id") or json.loads(body)["id"], body))
                self.send_response(503 if watcher.refuses else 204)
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((fleet.host(), HOOK_PORT), Receiver)
        self.threads = [threading.Thread(target=self.server.serve_forever), threading.Thread(target=self.sample)]
        self.threads += [threading.Thread(target=self.subscribe, args=(machine,)) for machine in fleet.sentinels]

    def start(self):
        for thread in self.threads:
            thread.start()

    def sample(self):
        while not self.over.wait(0.1):
            for sentinel, address, epoch in self.fleet.published():
                self.samples.append((time.monotonic(), sentinel, address, epoch))

    def subscribe(self, machine):
        while not self.over.wait(0.2):
            try:
                connection = Connection(self.fleet.address(machine), 1)
                connection.call("PSUBSCRIBE", "*")
            except (OSError, ReplyError):
                continue
            try:
                # Silence is no failure; a second without a byte only lets the end be noticed.
                while not self.over.is_set():
                    try:
                        if not connection.file.peek(1):
                            break
                    except TimeoutError:
                        connection.file = connection.socket.makefile("rb")
                        continue
                    message = connection.reply()
                    self.events.append((time.monotonic(), machine.name, message[2], message[3]))
            except (OSError, ReplyError, ValueError):
                pass
            connection.close()

    def stop(self):
        self.over.set()
        self.server.shutdown()
        for thread in self.threads:
            thread.join()
        self.server.server_close()
