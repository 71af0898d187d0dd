"""A fleet in three zones whose servers come and go, and what its operator and its application may expect of it."""

import itertools
import os
import re
import signal
import subprocess
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.lab.fleet import Address
from tests.lab.init_fleet import InitFleet
from tests.lab.machines import Lab, Machine
from tests.lab.resp import Connection, ReplyError, ask, pairs, wait_for

ZONES = ("east", "west", "north")
STOCK = "redis-server"
DEADLINE_S = 90


@dataclass
class Server:
    machine: Machine
    port: int
    program: str
    config: Path

    @property
    def address(self) -> Address:
        return self.machine.ip, self.port

    def __str__(self) -> str:
        return f"{self.machine.ip}:{self.port}"


class RoutineFleet(InitFleet):
    def __init__(self, lab: Lab, program: str) -> None:
        super().__init__(lab, "vedette", {lab.add(f"h{number}", number): zone for number, zone in enumerate(ZONES, 11)})
        self.program = program
        self.servers: list[Server] = []
        # The masters of a Redis cluster, which the sentinels do not name.
        self.old_cluster: list[Server] = []
        self.run_init()
        self.has_aof, self.is_synchronous = True, False
        self.confirmed: set[str] = set()
        self.logins: dict[str, str] = {}
        self.revoked: set[tuple[str, str]] = set()
        self.numbers = itertools.count()

    def add_host(self, zone: str) -> Machine:
        number = 11 + len(self.zone_of)
        machine = self.lab.add(f"h{number}", number)
        self.zone_of[machine] = zone
        return machine

    @staticmethod
    def edit(path: Path, pattern: str, replacement: str) -> None:
        text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
        if not count:
            raise RuntimeError(f"{path} has no match for {pattern}")
        path.write_text(text)

    def start_sentinel(self, host: Machine) -> None:
        host.spawn(f"{host.name}-sentinel", [self.program, "sentinel", str(self.sentinel_file(host))])

    def add_server(self, machine: Machine, port: int, program: str, text: str) -> Server:
        name = f"{machine.name}-{port}"
        os.mkdir(directory := Path(machine.dir, str(port)))
        server = Server(machine, port, program, Path(self.lab.dir, f"{name}.conf"))
        server.config.write_text(f"{text}\nport {port}\ndir {directory}\n")
        self.servers.append(server)
        self.start_server(server)
        return server

    def start_server(self, server: Server) -> None:
        argv = [STOCK] if server.program == STOCK else [server.program, "server"]
        server.machine.spawn(f"{server.machine.name}-{server.port}", [*argv, str(server.config)])
        wait_for(f"{server} answers", lambda: self.ask(server.address, "ROLE"), DEADLINE_S)

    @staticmethod
    def stop(machine: Machine, name: int | str) -> None:
        process = machine.processes[f"{machine.name}-{name}"]
        process.send_signal(signal.SIGTERM)
        process.wait(DEADLINE_S)

    def ask(self, address: Address, *words: object):
        return ask(address, *words, timeout=10, password=self.password)

    def must(self, address: Address, *words: object):
        if (reply := self.ask(address, *words)) is None:
            raise RuntimeError(f"{address} refuses {' '.join(map(str, words[:2]))}")
        return reply

    def try_cli(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return self.cli_on(self.hosts[0], *arguments, inside=False)

    def cli(self, *arguments: object) -> None:
        if (done := self.try_cli(*arguments)).returncode:
            raise RuntimeError(f"vedette {' '.join(map(str, arguments[:2]))} fails\n{done.stdout}{done.stderr}")

    def masters(self, hosts: list[Machine] | None = None) -> list[Server]:
        """According to the first of these sentinels that answers."""
        replies = (self.ask_sentinel(host, "MASTERS", timeout=0.5) for host in hosts or self.hosts)
        named = [(group["ip"], int(group["port"])) for group in map(pairs, next(filter(None, replies), []))]
        return [server for address in named for server in self.servers if server.address == address]

    def await_healthy(self) -> None:
        def is_healthy() -> bool:
            time.sleep(0.5)
            roles = [self.ask(server.address, "ROLE") or [None] for server in self.servers]
            masters = [server for server, role in zip(self.servers, roles, strict=True) if role[0] == "master"]
            status = self.try_cli("status")
            # The faults here are more frequent than the anti-flap limit allows.
            for group in re.findall(r"WARNING +flapping +(\S+)", status.stdout):
                self.cli("acknowledge", group)
            return (all(role[0] == "master" or "connected" in role for role in roles)
                    and {str(server) for server in masters} == {str(server) for server in self.masters()}
                    and status.returncode == 0 and status.stdout.count("up, in sync") >= len(self.servers) - len(masters))

        try:
            wait_for("the fleet is healthy", is_healthy, DEADLINE_S)
        except TimeoutError as error:
            raise RuntimeError(f"{error}\n{self.try_cli('status').stdout}") from None

    def change_users(self) -> None:
        """Adds a user, and of the earlier ones deletes the oldest and gives another a new password."""
        is_stock = {server.program == STOCK for server in self.servers}
        if len(is_stock) > 1:
            return
        earlier, number = list(self.logins), next(self.numbers)
        changes = [("SETUSER", f"user{number}", "on", f">first{number}", "~*", "&*", "+@all", "-@dangerous", "+info", "+keys")]
        self.logins[f"user{number}"] = f"first{number}"
        if earlier:
            changes.append(("SETUSER", earlier[-1], "resetpass", f">second{number}"))
            self.revoked.add((earlier[-1], self.logins[earlier[-1]]))
            self.logins[earlier[-1]] = f"second{number}"
        if len(earlier) > 1:
            changes.append(("DELUSER", earlier[0]))
            self.revoked.add((earlier[0], self.logins.pop(earlier[0])))
        for server in self.servers if is_stock == {True} else self.masters()[:1]:
            for change in changes:
                self.must(server.address, "ACL", *change)
            if server.program == STOCK:
                self.must(server.address, "CONFIG", "REWRITE")

    def violations(self) -> list[str]:
        keys = {key for master in self.masters() for key in self.must(master.address, "KEYS", "*")}
        found = [f"{len(lost)} of {len(self.confirmed)} confirmed writes are lost"] if (lost := self.confirmed - keys) else []
        for server, login in itertools.product(self.servers, [*self.logins.items(), *self.revoked]):
            is_accepted = ask(server.address, "AUTH", *login, timeout=10) == "OK"
            if is_accepted == (login in self.revoked):
                found.append(f"{server} {'accepts' if is_accepted else 'refuses'} the login {login}")
        return found


class Writer:
    """Writes to one shard until its `with` block ends. It leaves a master only after an error, as client libraries do."""

    def __init__(self, fleet: RoutineFleet) -> None:
        self.fleet, self.count, self.is_done = fleet, 0, threading.Event()
        self.master: Server | None = None
        self.thread = threading.Thread(target=self.run)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_done.set()
        self.thread.join()

    def await_writes(self) -> None:
        before = self.count
        wait_for("writes are confirmed", lambda: self.count > before + 20, DEADLINE_S)

    def run(self) -> None:
        while not self.is_done.wait(0.1):
            for master in self.fleet.old_cluster or self.fleet.masters():
                try:
                    self.write_to(master)
                except (OSError, ReplyError):
                    continue

    def write_to(self, master: Server) -> None:
        connection = Connection(master.address, 3, self.fleet.password)
        try:
            while not self.is_done.is_set():
                key, needs_wait = f"{{order}}{next(self.fleet.numbers)}", not self.fleet.is_synchronous
                connection.call("SET", key, 1)
                if needs_wait and connection.call("WAIT", 1, 1000) < 1:
                    return
                self.fleet.confirmed.add(key)
                self.master, self.count = master, self.count + 1
                time.sleep(0.005)
        finally:
            connection.close()
