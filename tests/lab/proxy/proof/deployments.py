"""Servers, sentinels and a proxy, each in a network namespace of its own."""

import json
import os
import random
import time
from dataclasses import dataclass
from pathlib import Path

from tests.lab.machines import Lab, Machine
from tests.lab.fleet import PASSWORD, info
from tests.lab.programs import ROOT, VEDETTE
from tests.lab.resp import ask, pairs, wait_for

DATA_PORT, SENTINEL_PORT, PROXY_PORT = 6379, 26379, 6390
VALKEY = os.path.join(ROOT, "target", "peers", "valkey9", "bin", "valkey-server")


@dataclass(frozen=True)
class Settings:
    down_after_ms: int = 1000
    wait_seconds: int = 10
    durability: str = "sync"


class Deployment:
    name = "main"
    server_program: tuple[str, ...] = ()
    directives: tuple[str, ...] = ()
    group_names = ("main",)

    def __init__(self, lab: Lab, settings: Settings) -> None:
        self.lab, self.settings = lab, settings
        self.groups = {
            name: [lab.add(f"d{number}{n}", 10 * number + n) for n in (1, 2, 3)] for number, name in enumerate(self.group_names, 1)
        }
        self.sentinels = [lab.add(f"s{n}", 100 + n) for n in (1, 2, 3)]
        self.proxy = lab.add("proxy", 200)

    def write(self, name: str, *lines: str) -> str:
        path = Path(self.lab.dir, name)
        path.touch(0o600)
        path.write_text("\n".join(lines) + "\n")
        return str(path)

    def start(self) -> None:
        for servers in self.groups.values():
            for server in servers:
                self.write(
                    f"{server.name}.conf",
                    *(f"bind {server.ip}", f"dir {server.dir}", f"requirepass {PASSWORD}", f"masterauth {PASSWORD}"),
                    *('save ""', "appendonly yes", "auto-aof-rewrite-min-size 1mb", "repl-diskless-sync-delay 0", *self.directives),
                    "" if server is servers[0] else f"replicaof {servers[0].ip} {DATA_PORT}",
                )
                self.start_server(server)
        self.start_sentinels()
        wait_for("every group is healthy", self.is_healthy, 120)
        self.start_proxy()
        wait_for("the proxy serves", lambda: ask((self.proxy.ip, PROXY_PORT), "DEL", "probe", password=PASSWORD) == 0, 60)

    def start_server(self, server: Machine) -> None:
        server.spawn(server.name, [*self.server_program, os.path.join(self.lab.dir, f"{server.name}.conf")])

    def start_sentinels(self) -> None:
        raise NotImplementedError

    def start_proxy(self) -> None:
        raise NotImplementedError

    def request_switchover(self, group: str) -> bool:
        raise NotImplementedError

    def ask_sentinels(self, *words: object) -> list:
        return [ask((sentinel.ip, SENTINEL_PORT), "SENTINEL", *words) for sentinel in self.sentinels]

    def command(self, *words: object) -> object:
        return ask((self.sentinels[0].ip, SENTINEL_PORT), "SENTINEL", *words, timeout=10)

    def master(self, group: str, votes: int = 2) -> Machine | None:
        named = [reply[0] for reply in self.ask_sentinels("GET-MASTER-ADDR-BY-NAME", group) if reply]
        return next((server for server in self.groups[group] if named.count(server.ip) >= votes), None)

    def is_healthy(self) -> bool:
        for group, servers in self.groups.items():
            master = self.master(group, votes=3)
            wanted = {"num-slaves": "2", "num-other-sentinels": "2", "flags": "master"}
            if not master or not all(wanted.items() <= pairs(reply).items() for reply in self.ask_sentinels("MASTER", group)):
                return False
            wanted = {"master_host": master.ip, "master_link_status": "up"}
            if not all(wanted.items() <= info((s.ip, DATA_PORT), "replication").items() for s in servers if s is not master):
                return False
        return True


class VedetteGroup(Deployment):
    title = "Vedette, `sync` group"
    server_program = (VEDETTE, "server")

    def start_sentinels(self) -> None:
        self.password_file = self.write("password", PASSWORD)
        settings = self.settings
        common = {"quorum": 2, "down-after-milliseconds": settings.down_after_ms, "failovers-max": 0, "durability": settings.durability}
        config = {
            "protected-mode": False,
            "cluster-secret-file": self.write("secret", "the secret of a temporary fleet of sentinels"),
            "peers": [{"id": n, "address": f"{peer.ip}:{SENTINEL_PORT}"} for n, peer in enumerate(self.sentinels, 1)],
            "masters": [
                {"name": name, "address": f"{servers[0].ip}:{DATA_PORT}", "auth-pass-file": self.password_file, **common}
                for name, servers in self.groups.items()
            ],
            "clusters": [{"name": self.name, "shards": list(self.groups)}] if len(self.groups) > 1 else [],
        }
        for number, sentinel in enumerate(self.sentinels, 1):
            path = self.write(f"{sentinel.name}.yaml", json.dumps({"id": number, "bind": sentinel.ip, "dir": sentinel.dir, **config}))
            sentinel.spawn(sentinel.name, [VEDETTE, "sentinel", "--config", path])

    def start_proxy(self) -> None:
        sentinels = ",".join(f"{sentinel.ip}:{SENTINEL_PORT}" for sentinel in self.sentinels)
        options = ["--listen", f"{self.proxy.ip}:{PROXY_PORT}", "--wait", str(self.settings.wait_seconds), "-s", sentinels]
        self.proxy.spawn("proxy", [VEDETTE, "proxy", self.name, "--mode", "transparent", *options])

    def request_switchover(self, group: str) -> bool:
        return self.command("FAILOVER", group) == "OK"

    def status(self) -> dict:
        return json.loads(self.command("STATUS") or "{}")

    def leader(self) -> Machine | None:
        number = self.status().get("raft_leader")
        return self.sentinels[number - 1] if number else None

    def is_healthy(self) -> bool:
        if self.settings.durability == "async":
            return super().is_healthy()
        if not super().is_healthy() or [len(group["sync_set"]) for group in self.status().get("groups", [])] != [2] * len(self.groups):
            return False
        masters = map(self.master, self.groups)
        return all(m and info((m.ip, DATA_PORT), "vedette").get("vedette_commit_state") == "protected" for m in masters)


class VedetteCluster(VedetteGroup):
    title = "Vedette, `sync` cluster"
    directives = ("cluster-enabled yes",)
    group_names = ("shard-1", "shard-2", "shard-3")

    def rebalance(self) -> None:
        """The sentinels may refuse this while an earlier rebalance runs, which serves as well."""
        self.command("CLUSTER", "REBALANCE", self.name, *(f"{shard}={random.randint(1, 9)}" for shard in self.groups))

    def moves_committed(self) -> int:
        return self.status()["clusters"][0]["moves_committed"]


class HaproxyValkey(Deployment):
    title = "HAProxy, Valkey, Sentinel"
    server_program = (VALKEY,)
    directives = ("min-replicas-to-write 1",)

    def start_sentinels(self) -> None:
        for sentinel in self.sentinels:
            path = self.write(
                f"{sentinel.name}.conf",
                f"bind {sentinel.ip}",
                f"sentinel monitor main {self.groups['main'][0].ip} {DATA_PORT} 2",
                f"sentinel auth-pass main {PASSWORD}",
                f"sentinel down-after-milliseconds main {self.settings.down_after_ms}",
                "sentinel failover-timeout main 5000",
            )
            sentinel.spawn(sentinel.name, [VALKEY, path, "--sentinel"])

    def start_proxy(self) -> None:
        """Routes by the majority of the sentinels. The more common check for `role:master` also accepts a former master."""
        servers = self.groups["main"]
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
