"""Three hosts as `vedette init --tls` writes them, with one group under test."""

import contextlib
import json
import re
import ssl
import time
from dataclasses import dataclass
from typing import Any

from tests.lab.fleet import GROUP, READY_WITHIN_S, Address, Json
from tests.lab.init_fleet import InitFleet
from tests.lab.machines import Lab, Machine
from tests.lab.resp import Connection, ask, wait_for

HOST_TIMEOUT = "host-timeout-milliseconds"
HOST_TIMEOUT_MS = 1000
DOWN_AFTER = "down-after-milliseconds"
# For each group, a hash tag whose slot it owns.
TAGS = {GROUP: "a", "shard-1": "b", "shard-2": "c", "shard-3": "a"}
# Each question costs a TLS handshake.
POLL_S = 0.2
STOCK_DIRECTIVES = ("bind ", "port ", "tls-", "replica-announce-ip ", "replicaof ", "append")


@dataclass(frozen=True)
class Setup:
    durability: str = "async"
    is_cluster: bool = False
    is_stock: bool = False
    has_zones: bool = False
    # A leader on the master's host reaches it through loopback, and so decides nothing during most faults.
    leader_on_master_host: bool = False


class HostLossFleet(InitFleet):
    """After `start`, `group` is the group under test, and `master_host` and `master_address` are those of its first master."""

    def __init__(self, lab: Lab, setup: Setup) -> None:
        zone_of = {lab.add(f"h{number}", number): zone if setup.has_zones else "" for number, zone in enumerate("abc", 11)}
        super().__init__(lab, "vedette+redis" if setup.is_stock else "vedette", zone_of)
        self.setup, self.durability = setup, setup.durability
        self.run_init("--tls", "--durability", setup.durability, *(["--shards", "3"] if setup.is_cluster else []))
        self.tls = ssl.create_default_context(cafile=self.files / "ca/ca.crt")
        if setup.is_stock:
            self._write_stock_files()

    def _write_stock_files(self) -> None:
        """`init` turns the early detection on only because its servers are bundled, so that line goes too."""
        for path in map(self.sentinel_file, self.hosts):
            path.write_text(re.sub(rf"^ *{HOST_TIMEOUT}:.*\n", "", path.read_text(), flags=re.MULTILINE))
        for path in self.files.glob("*/server-*.conf"):
            lines = [line for line in path.read_text().splitlines() if line.startswith(STOCK_DIRECTIVES)]
            self.write(str(path), *lines, f"requirepass {self.password}", f"masterauth {self.password}", "repl-diskless-sync-delay 0")

    def start(self) -> None:
        for host in self.hosts:
            self.start_host(host)
        self.await_healthy()
        self._choose_group()
        if self.setup.is_stock:
            self.configure({HOST_TIMEOUT: HOST_TIMEOUT_MS})

    def _choose_group(self) -> None:
        leader = self.leader()
        wanted = [host for host in self.hosts if (host is leader) == self.setup.leader_on_master_host]
        masters = self.masters(leader)
        self.group = next((name for name, address in masters.items() if self.host_at(address) in wanted), next(iter(masters)))
        self.master_address = masters[self.group]
        if self.host_at(self.master_address) not in wanted:
            self.master_address = wanted[0].ip, self.master_address[1]
            self.operate("failover", self.group, "--to", "{}:{}".format(*self.master_address), "--timeout", "20s")
            self.await_healthy()
        self.master_host = self.host_at(self.master_address)
        self.replica_hosts = [host for host in self.hosts if host is not self.master_host]

    def operate(self, *arguments: object) -> str:
        done = self.cli_on(self.hosts[0], *arguments, inside=False)
        if done.returncode:
            raise RuntimeError(f"vedette {' '.join(map(str, arguments))} fails\n{done.stdout}{done.stderr}")
        return done.stdout

    def configure(self, settings: Json) -> None:
        if settings:
            self.operate("config", "set", self.group, *(f"{name}={value}" for name, value in settings.items()))

    def host_at(self, address: Address) -> Machine:
        return next(host for host in self.hosts if host.ip == address[0])

    def connect(self, address: Address, timeout: float) -> Connection:
        return Connection(address, timeout, self.password, self.tls)

    def connect_to_master(self) -> Connection:
        """Tries again, because the server limits the time for a TLS handshake, which a fault can delay."""
        def attempt() -> Connection | None:
            with contextlib.suppress(OSError):
                return self.connect(self.master_address, READY_WITHIN_S)
            return None

        return wait_for("the first master accepts a connection", attempt, READY_WITHIN_S)

    def ask_sentinel(self, sentinel: Machine, *words: object, timeout: float = 2) -> Any:
        return ask(self.sentinel_address(sentinel), "SENTINEL", *words, timeout=timeout, password=self.sentinel_password, tls=self.tls)

    def masters(self, sentinel: Machine) -> dict[str, Address]:
        groups = wait_for(f"{sentinel.name} has a status", lambda: self.status(sentinel).get("groups"), READY_WITHIN_S)
        addresses = {group["name"]: group["master"]["address"].split(":") for group in groups}
        return {name: (host, int(port)) for name, (host, port) in addresses.items()}

    def incidents(self) -> list[Json]:
        """Of the group under test, oldest first. No case cuts off the replica's host that this asks."""
        reply = wait_for("a sentinel lists the incidents", lambda: self.ask_sentinel(self.replica_hosts[0], "INCIDENTS", self.group), READY_WITHIN_S)
        return json.loads(reply)[::-1]

    def _problem(self, sentinel: Machine) -> str | None:
        status = self.status(sentinel)
        if not status.get("fresh") or not status["groups"]:
            return "it has no current view"
        for group in status["groups"]:
            in_sync = [replica for replica in group["replicas"] if replica["link_up"] and replica["in_sync_set"]]
            if group["situation"] != "ok" or group["failover"] or len(in_sync) != self.replica_count:
                return f"{group['name']} has {len(in_sync)} replicas in sync: {group['summary']}"
        return next((f"{it['kind']}: {it['evidence']}" for it in status["problems"] if it["severity"] != "notice"), None)

    def await_healthy(self) -> None:
        def is_healthy() -> bool:
            time.sleep(POLL_S)
            return not any(map(self._problem, self.hosts))

        try:
            wait_for("the fleet is healthy", is_healthy, READY_WITHIN_S)
        except TimeoutError as error:
            raise TimeoutError("\n".join([str(error), *(f"{host.name}: {self._problem(host)}" for host in self.hosts)])) from None
