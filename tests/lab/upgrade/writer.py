"""The client that writes throughout an upgrade."""

import contextlib
import threading

from tests.lab.resp import ReplyError
from tests.lab.upgrade.node import check, connect


class Writer(threading.Thread):
    """Writes numbered keys with one hash tag to their current master, and records the confirmed ones."""

    def __init__(self, fleet, tag, uses_wait):
        super().__init__(daemon=True)
        self.fleet, self.tag, self.uses_wait = fleet, tag, uses_wait
        self.confirmed = []
        self.stopping = threading.Event()
        self.number = 0

    def key(self, number):
        return f"{{{self.tag}}}:{number}"

    def group(self):
        return self.fleet.group_of(self.tag)

    def run(self):
        while not self.stopping.wait(0.05):
            for sentinel in self.fleet.sentinels:
                with contextlib.suppress(OSError, ReplyError):
                    self.write_to(self.fleet.master(self.group(), sentinel))

    def write_to(self, master):
        with contextlib.closing(connect(master.port, master.password)) as connection:
            while not self.stopping.wait(0.005):
                self.number += 1
                connection.call("SET", self.key(self.number), self.number)
                # The sync quorum of three servers is 1.
                if self.uses_wait and connection.call("WAIT", 1, 1000) < 1:
                    return
                self.confirmed.append(self.number)

    def verify_progress(self):
        target = len(self.confirmed) + 20
        self.fleet.wait_for("confirmed writes", lambda: len(self.confirmed) >= target)
        self.verify_writes(self.fleet.master(self.group()))

    def finish(self):
        self.stopping.set()
        self.join()
        servers, last = self.fleet.groups[self.group()], self.confirmed[-1:]
        self.fleet.wait_for("replication", lambda: not any(self.missing(server, last) for server in servers))
        for server in servers:
            self.verify_writes(server)

    def verify_writes(self, server):
        lost = self.missing(server, list(self.confirmed))
        check(not lost, f"{server.name} lacks {len(lost)} confirmed writes, starting with {lost[:5]}")

    def missing(self, server, numbers):
        with contextlib.closing(connect(server.port, server.password)) as connection:
            if server.info().get("cluster_enabled") == "1":
                connection.call("READONLY")
            values = connection.call("MGET", *map(self.key, numbers))
        return [number for number, value in zip(numbers, values, strict=True) if value != str(number)]
