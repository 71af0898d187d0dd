"""Servers, sentinels and a proxy, each in a network namespace of its own."""

import contextlib
import os
import random
import time
from dataclasses import dataclass

from tests.lab.fleet import DATA_PORT, PASSWORD, SENTINEL_PORT, Fleet, Json
from tests.lab.machines import Lab, Machine
from tests.lab.programs import TARGET
from tests.lab.resp import Connection, ask, wait_for

PROXY_PORT = 6390
# Of the group or the cluster that the proxy serves.
NAME = "main"


@dataclass(frozen=True)
class Settings:
    down_after_ms: int = 1000
    wait_seconds: int = 10
    durability: str = "sync"


class ProxiedFleet(Fleet):
    system = "vedette"
    group_names = (NAME,)
    directives = ("appendonly yes", "auto-aof-rewrite-min-size 1mb", "repl-diskless-sync-delay 0")

    def __init__(self, lab: Lab, settings: Settings) -> None:
        super().__init__(lab, self.system)
        self.down_after_ms, self.wait_seconds, self.durability = settings.down_after_ms, settings.wait_seconds, settings.durability
        self.proxy = lab.add("proxy", 200)

    def start(self) -> None:
        self.start_servers()
        self.start_sentinels()
        wait_for("every group is healthy", self.is_healthy, 120)
        self.start_proxy()
        wait_for("the proxy serves", lambda: ask((self.proxy.ip, PROXY_PORT), "DEL", "probe", password=PASSWORD) == 0, 60)

    def start_proxy(self) -> None:
        raise NotImplementedError

    def connect(self) -> contextlib.closing[Connection]:
        return contextlib.closing(Connection((self.proxy.ip, PROXY_PORT), 60, PASSWORD))

    def command(self, *words: object) -> object:
        return self.ask_sentinel(self.sentinels[0], *words, timeout=10)

    def request_switchover(self, group: str) -> bool:
        return self.command("FAILOVER", group) == "OK"

    def majority_master(self, group: str) -> Machine | None:
        named = [address for _, address, _ in self.published(group)]
        return next((server for server in self.groups[group] if named.count(f"{server.ip}:{DATA_PORT}") >= 2), None)

    def is_healthy(self) -> bool:
        return self.converged() and self.settled()


class VedetteGroup(ProxiedFleet):
    title = "Vedette, `sync` group"

    def proxy_command(self) -> list[str]:
        sentinels = ",".join(f"{sentinel.ip}:{SENTINEL_PORT}" for sentinel in self.sentinels)
        options = ["--listen", f"{self.proxy.ip}:{PROXY_PORT}", "--wait", str(self.wait_seconds), "-s", sentinels]
        return [self.program, "proxy", NAME, "--mode", "transparent", *options]

    def start_proxy(self) -> None:
        self.proxy.spawn("proxy", self.proxy_command())

    def elected_leader(self) -> Machine | None:
        number = self.status(self.sentinels[0]).get("raft_leader")
        return self.sentinels[number - 1] if number else None

    def is_healthy(self) -> bool:
        return super().is_healthy() and (self.durability == "async" or self.is_protected())

    def is_protected(self) -> bool:
        sync_sets = [len(group["sync_set"]) for group in self.status(self.sentinels[0]).get("groups", [])]
        return sync_sets == [2] * len(self.groups) and all(self.commits_synchronously(self.master(group)) for group in self.groups)


class VedetteCluster(VedetteGroup):
    title = "Vedette, `sync` cluster"
    directives = (*ProxiedFleet.directives, "cluster-enabled yes")
    group_names = ("shard-1", "shard-2", "shard-3")

    def monitored(self) -> Json:
        return super().monitored() | {"clusters": [{"name": NAME, "shards": list(self.groups)}]}

    def rebalance(self) -> None:
        """The sentinels may refuse this while an earlier rebalance runs, which serves as well."""
        self.command("CLUSTER", "REBALANCE", NAME, *(f"{shard}={random.randint(1, 9)}" for shard in self.groups))

    def moves_committed(self) -> int:
        return wait_for("a sentinel answers", lambda: self.status(self.sentinels[0]), 10)["clusters"][0]["moves_committed"]


class HaproxyValkey(ProxiedFleet):
    title = "HAProxy, Valkey, Sentinel"
    system = "redis-sentinel"
    stock = os.path.join(TARGET, "peers", "valkey9", "bin", "valkey-server")
    failover_timeout_ms = 5000
    directives = (*ProxiedFleet.directives, "min-replicas-to-write 1")

    def start_proxy(self) -> None:
        """Routes by the majority of the sentinels. The more common check for `role:master` also accepts a former master."""
        servers = self.data
        lines = ["defaults", "mode tcp", "timeout connect 1s", "timeout client 1h", "timeout server 1h", "timeout check 1s"]
        for server in servers:
            lines += [f"backend votes-{server.name}", "option tcp-check", r'tcp-check send "SENTINEL GET-MASTER-ADDR-BY-NAME main\r\n"']
            lines += [f"tcp-check expect min-recv 20 string {server.ip}"]
            lines += [f"server {s.name} {s.ip}:{SENTINEL_PORT} check inter 200ms fall 1 rise 1" for s in self.sentinels]
            lines += [f"backend {server.name}", "option tcp-check", rf'tcp-check send "AUTH {PASSWORD}\r\nINFO replication\r\n"']
            lines += ["tcp-check expect string role:master"]
            lines += [f"server data {server.ip}:{DATA_PORT} check inter 200ms fall 2 rise 1 on-marked-down shutdown-sessions"]
        lines += ["frontend clients", f"bind {self.proxy.ip}:{PROXY_PORT}"]
        conditions = {s.name: f"if {{ nbsrv(votes-{s.name}) ge 2 }} {{ nbsrv({s.name}) ge 1 }}" for s in servers}
        lines += [f"use_backend {name} {condition}" for name, condition in conditions.items()]
        self.proxy.spawn("proxy", ["haproxy", "-db", "-f", self.write("haproxy.cfg", *lines)])
        # HAProxy takes every server for up until its first check has ended.
        time.sleep(3)

    def request_switchover(self, group: str) -> bool:
        return self.command("FAILOVER", group, "COORDINATED") == "OK"
