"""Data servers and sentinels as plain processes, on loopback or in namespaces: their files, their start, and what they report.

A subclass changes the class attributes, or extends the methods that return settings. hosts.py has the fleets under systemd.
"""

import contextlib
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.lab import resp
from tests.lab.machines import Lab, Machine
from tests.lab.network import LOOPBACK
from tests.lab.programs import VEDETTE
from tests.lab.resp import Connection, ReplyError, ask, pairs, wait_for

GROUP = "mymaster"
PASSWORD = "only-for-tests"
DATA_PORT, SENTINEL_PORT = 6379, 26379
# name: (Vedette's sentinels, bundled servers)
SYSTEMS = {"vedette": (True, True), "vedette+redis": (True, False), "redis-sentinel": (False, False)}
READY_WITHIN_S = 60

Address = tuple[str, int]
Json = dict[str, Any]


def info(address: Address, section: str) -> dict[str, str]:
    """Of a server that has the usual password."""
    return resp.info(address, section, PASSWORD)


class Fleet:
    """Three sentinels, and the servers of each group, of which the first starts as the master. Each has its own machine."""

    group_names: Sequence[str] = (GROUP,)
    replica_count = 2
    password: str | None = PASSWORD
    sentinel_password: str | None = None
    down_after_ms = 2000
    # Redis Sentinel's. It also keeps a second failover from starting for twice this time.
    failover_timeout_ms: int | None = None
    durability = "async"
    # Further lines of each server's file, and further words of its command line.
    directives: Sequence[str] = ()
    data_arguments: Sequence[str] = ()
    program, stock = VEDETTE, "redis-server"
    # Whether each daemon's monotonic clock starts at another time, as on real machines.
    own_clocks = False

    def __init__(self, lab: Lab, system: str) -> None:
        self.lab = lab
        self.vedette, self.bundled = SYSTEMS[system]
        self.groups, self.sentinels = self.add_machines()
        self.data = [server for servers in self.groups.values() for server in servers]

    def add_machines(self) -> tuple[dict[str, list[Machine]], list[Machine]]:
        size = 1 + self.replica_count
        servers = [self.add_machine(f"d{n}", 10 + n) for n in range(1, size * len(self.group_names) + 1)]
        groups = {name: servers[size * at : size * (at + 1)] for at, name in enumerate(self.group_names)}
        return groups, [self.add_machine(f"s{n}", 20 + n) for n in (1, 2, 3)]

    def add_machine(self, name: str, number: int) -> Machine:
        return self.lab.add(name, number)

    def address(self, machine: Machine) -> Address:
        """Of its data server if it has one."""
        return (machine.ip, machine.port or DATA_PORT) if machine in self.data else self.sentinel_address(machine)

    def sentinel_address(self, machine: Machine) -> Address:
        return machine.ip, machine.port or SENTINEL_PORT

    def conf(self, machine: Machine) -> str:
        return os.path.join(self.lab.dir, machine.name + (".yaml" if self.vedette and machine in self.sentinels else ".conf"))

    def write(self, name: str, *lines: str) -> str:
        """Returns the path. The file is private, because Vedette refuses secrets that others can read."""
        path = Path(self.lab.dir, name)
        path.touch(0o600)
        path.write_text("".join(f"{line}\n" for line in lines))
        return str(path)

    def directives_of(self, _server: Machine) -> Sequence[str]:
        return self.directives

    def server_directives(self, server: Machine) -> list[str]:
        lines = [f"port {self.address(server)[1]}", f"bind {server.ip}", f'dir "{server.dir}"', 'save ""']
        if self.password:
            lines += [f"requirepass {self.password}", f"masterauth {self.password}"]
        elif server.ip != LOOPBACK:
            lines.append("protected-mode no")
        if not self.bundled:
            lines.append("repl-diskless-sync-delay 0")
        master = next(servers[0] for servers in self.groups.values() if server in servers)
        if server is not master:
            lines.append("replicaof {} {}".format(*self.address(master)))
        return [*lines, *self.directives_of(server)]

    def group_settings(self, name: str) -> Json:
        address = "{}:{}".format(*self.address(self.groups[name][0]))
        # Tests cause more failovers than the anti-flap limit allows.
        settings = {"name": name, "address": address, "quorum": 2, "down-after-milliseconds": self.down_after_ms, "failovers-max": 0}
        if self.password:
            settings["auth-pass-file"] = self.write("data.pass", self.password)
        return settings | ({} if self.durability == "async" else {"durability": self.durability})

    def monitored(self) -> Json:
        """The part of the sentinels' files that is the same for all."""
        return {"masters": [self.group_settings(name) for name in self.groups]}

    def sentinel_settings(self, sentinel: Machine) -> Json:
        settings = {
            "id": self.sentinels.index(sentinel) + 1,
            "bind": sentinel.ip,
            "port": self.sentinel_address(sentinel)[1],
            "dir": os.path.join(sentinel.dir, "state"),
            "peers": [{"id": n, "address": "{}:{}".format(*self.sentinel_address(it))} for n, it in enumerate(self.sentinels, 1)],
        }
        if sentinel.ip != LOOPBACK:
            settings |= {"protected-mode": False, "cluster-secret-file": self.write_cluster_secret()}
        return settings | self.monitored()

    def write_cluster_secret(self) -> str:
        return self.write("cluster.secret", "the secret of a temporary fleet of sentinels")

    def our_sentinel(self, machine: Machine) -> str:
        return json.dumps(self.sentinel_settings(machine), indent=2)

    def redis_sentinel(self, machine: Machine) -> str:
        lines = [f"port {self.sentinel_address(machine)[1]}", f"bind {machine.ip}", f'dir "{machine.dir}"']
        if machine.ip != LOOPBACK:
            lines += ["protected-mode no", f"sentinel announce-ip {machine.ip}"]
        options = {"auth-pass": self.password, "down-after-milliseconds": self.down_after_ms, "failover-timeout": self.failover_timeout_ms}
        for name, servers in self.groups.items():
            lines.append("sentinel monitor {} {} {} 2".format(name, *self.address(servers[0])))
            lines += [f"sentinel {option} {name} {value}" for option, value in options.items() if value]
        return "".join(f"{line}\n" for line in lines)

    def data_config(self, machine: Machine) -> None:
        """A server rewrites its file while it runs, so this is written once and kept over restarts."""
        self.write(self.conf(machine), *self.server_directives(machine))

    def sentinel_config(self, machine: Machine) -> None:
        self.write(self.conf(machine), self.our_sentinel(machine) if self.vedette else self.redis_sentinel(machine))

    def server_program(self) -> list[str]:
        return [self.program, "server"] if self.bundled else [self.stock]

    def start_data(self, machine: Machine) -> None:
        machine.spawn(machine.name, [*self.server_program(), self.conf(machine), *self.data_arguments], self.own_clocks)

    def start_sentinel(self, machine: Machine) -> None:
        file = self.conf(machine)
        argv = [self.program, "sentinel", "--config", file] if self.vedette else [self.stock, file, "--sentinel"]
        machine.spawn(machine.name, argv, self.own_clocks)

    def start_servers(self) -> None:
        for machine in self.data:
            self.data_config(machine)
            self.start_data(machine)

    def start_sentinels(self) -> None:
        # All files come before the first process, because they share their secrets.
        for machine in self.sentinels:
            self.sentinel_config(machine)
        for machine in self.sentinels:
            self.start_sentinel(machine)

    def await_replication(self) -> None:
        for machine in self.data:
            wait_for(f"{machine.name} answers", lambda machine=machine: self.info(machine, "server"), READY_WITHIN_S)
        for name, servers in self.groups.items():
            wait_for(f"the replicas of {name} stream", lambda servers=servers: self.follow(servers, servers[0]), READY_WITHIN_S)

    def start(self) -> None:
        self.start_servers()
        self.await_replication()
        self.start_sentinels()
        wait_for("the sentinels know masters, replicas and each other", self.settled, 2 * READY_WITHIN_S)

    def info(self, server: Machine, section: str) -> dict[str, str]:
        """Empty if the server does not answer."""
        return resp.info(self.address(server), section, self.password)

    def ask_sentinel(self, sentinel: Machine, *words: object, timeout: float = 2) -> Any:
        """None stands for any failure."""
        return ask(self.sentinel_address(sentinel), "SENTINEL", *words, timeout=timeout, password=self.sentinel_password)

    def status(self, sentinel: Machine) -> Json:
        """Empty if the sentinel does not answer."""
        return json.loads(self.ask_sentinel(sentinel, "STATUS") or "{}")

    def streaming(self, server: Machine) -> int:
        """The number of its online replicas, or -1 if it is no master. One that came back is listed twice for a while."""
        fields = self.info(server, "replication")
        online = {tuple(value.split(",")[:2]) for key, value in fields.items() if key.startswith("slave") and "state=online" in value}
        return len(online) if fields.get("role") == "master" else -1

    def follow(self, servers: list[Machine], master: Machine) -> bool:
        """Whether all others of these servers stream from that one."""
        host, port = self.address(master)
        wanted = {"master_host": host, "master_port": str(port), "master_link_status": "up"}
        replicas = [server for server in servers if server is not master]
        return self.streaming(master) == len(replicas) and all(wanted.items() <= self.info(it, "replication").items() for it in replicas)

    def settled(self) -> bool:
        wanted = {"num-slaves": str(self.replica_count), "num-other-sentinels": "2", "flags": "master"}
        for sentinel in self.sentinels:
            groups = map(pairs, self.ask_sentinel(sentinel, "MASTERS") or [])
            if {group["name"] for group in groups if wanted.items() <= group.items()} != set(self.groups):
                return False
        return True

    def published(self, group: str | None = None) -> list[tuple[str, str, int]]:
        """(sentinel, address for clients, epoch) of each sentinel that answers. The default is the first group."""
        group, said = group or self.group_names[0], []
        for sentinel in self.sentinels:
            with (
                contextlib.suppress(OSError, ReplyError, ValueError),
                contextlib.closing(Connection(self.sentinel_address(sentinel), 0.25, self.sentinel_password)) as connection,
            ):
                # Redis Sentinel's MASTER shows the old address under the new epoch for a while, so the address needs its
                # own command. A switch between two replies would pair the new address with the old epoch.
                for subcommand in ("MASTER", "GET-MASTER-ADDR-BY-NAME", "MASTER"):
                    connection.send("SENTINEL", subcommand, group)
                before, address, after = pairs(connection.reply()), connection.reply(), pairs(connection.reply())
                if before and address and before.get("config-epoch") == after.get("config-epoch"):
                    said.append((sentinel.name, ":".join(address), int(before.get("config-epoch", 0))))
        return said

    def first_named(self, timeout: float = 0.5) -> Address | None:
        """The master according to the first sentinel that names one, which is how clients ask."""
        replies = (self.ask_sentinel(it, "GET-MASTER-ADDR-BY-NAME", self.group_names[0], timeout=timeout) for it in self.sentinels)
        return next(((reply[0], int(reply[1])) for reply in replies if reply), None)

    def master(self, group: str | None = None) -> Machine:
        """The one that most sentinels name."""
        named = wait_for("a sentinel names a master", lambda: [address for _, address, _ in self.published(group)], READY_WITHIN_S)
        address = max(sorted(set(named)), key=named.count)
        return next(machine for machine in self.data if "{}:{}".format(*self.address(machine)) == address)

    def leader(self) -> Machine:
        """The first sentinel if none is known. Redis Sentinel has no leader between failovers."""
        numbers = (self.status(sentinel).get("raft_leader") for sentinel in self.sentinels if self.vedette)
        return self.sentinels[next(filter(None, numbers), 1) - 1]

    def converged(self) -> bool:
        """In each group, all sentinels name one master, and all replicas stream from it."""
        for name, servers in self.groups.items():
            said = self.published(name)
            if len(said) != len(self.sentinels) or len({address for _, address, _ in said}) != 1:
                return False
            if not self.follow(servers, self.master(name)):
                return False
        return True

    def commits_synchronously(self, master: Machine) -> bool:
        fields = self.info(master, "vedette")
        return (fields.get("vedette_durability"), fields.get("vedette_commit_state")) == (self.durability, "protected")
