"""Upgrades during which plain clients, which never retry or reconnect, use the new version's transparent proxy."""

import contextlib
import threading

from tests.lab.resp import ReplyError
from tests.lab.upgrade.fleet import CLUSTER, GROUP, PASSWORD
from tests.lab.upgrade.node import (
    DEADLINE_SECONDS,
    HOST,
    CheckFailed,
    Node,
    check,
    connect,
)
from tests.lab.upgrade.scenarios import RollingCluster, RollingSync, Upgrade


class Counter(threading.Thread):
    """Increments one key, and stops at the first error, gap or repeat."""

    def __init__(self, port, key):
        super().__init__(daemon=True)
        self.port, self.key = port, key
        self.value = 0
        self.failure = None
        self.stopping = threading.Event()

    def run(self):
        try:
            with contextlib.closing(connect(self.port, PASSWORD)) as connection:
                connection.socket.settimeout(DEADLINE_SECONDS)
                while not self.stopping.wait(0.005):
                    self.value += 1
                    value = connection.call("INCR", self.key)
                    check(value == self.value, f"got {value} instead of {self.value}")
        except (CheckFailed, ReplyError, OSError) as error:
            self.failure = error

    def verify_progress(self, fleet):
        target = self.value + 20
        fleet.wait_for("writes through the proxy", lambda: self.failure or self.value >= target)
        check(not self.failure, f"the proxy's client of {self.key} failed: {self.failure}")


class ThroughProxy(Upgrade):
    proxied_name = GROUP

    def __init__(self, directory, bundled, old, new):
        super().__init__(directory, bundled, old, new)
        self.proxy = Node("proxy", directory, PASSWORD)
        self.counters = []

    def run(self):
        try:
            super().run()
        finally:
            self.stop_counters()
            self.proxy.kill()

    def stop_counters(self):
        while self.counters:
            self.counters.pop().stopping.set()

    def set_up(self):
        super().set_up()
        print("  start the new version's proxy")
        sentinels = ",".join(f"{HOST}:{sentinel.port}" for sentinel in self.fleet.sentinels)
        self.proxy.arguments = ["proxy", self.proxied_name, "--mode", "transparent", "--wait", "50"]
        self.proxy.arguments += ["--listen", f"{HOST}:{self.proxy.port}", "--sentinel", sentinels]
        self.proxy.start(self.new)
        self.fleet.wait_for("the proxy", lambda: self.proxy.call("PING"))
        self.counters = [Counter(self.proxy.port, f"{{{tag}}}:counter") for tag in self.tags]
        for counter in self.counters:
            counter.start()
        self.verify()

    def verify(self):
        super().verify()
        self.proxy.check_running()
        for counter in self.counters:
            counter.verify_progress(self.fleet)

    def upgrade_all_sentinels(self):
        for sentinel in self.fleet.sentinels:
            self.upgrade(sentinel)


class ProxySync(ThroughProxy, RollingSync):
    """The client keeps its connection from the old servers until after a crash of an upgraded master."""

    def steps(self):
        self.crash_master()
        self.upgrade_all_sentinels()
        self.upgrade_servers(GROUP)


class ProxyCluster(ThroughProxy, RollingCluster):
    proxied_name = CLUSTER

    def steps(self):
        self.move_slots()
        self.upgrade_all_sentinels()
        self.upgrade_shards()
        # The crash that follows may lose writes, because the shards are asynchronous.
        self.stop_counters()
