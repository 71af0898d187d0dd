"""A fleet in one directory that can be moved: its processes, and what they report.

The sentinels' logs hold the addresses, so those are fixed. They are on a loopback address that no other test uses.
"""

import contextlib
import json
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.lab import resp
from tests.lab.network import try_bind
from tests.lab.resp import pairs
from tests.lab.upgrade.fleet import CLUSTER, GROUP, PASSWORD, UpgradeFleet
from tests.lab.upgrade.node import DEADLINE_SECONDS, Node, check, connect

ADDRESS = "127.86.0.1"
# Above the ports that other tests reserve, because some of them listen on all addresses.
SENTINEL_PORTS = (28101, 28102, 28103)
SERVER_PORTS = {GROUP: (28111, 28112, 28113), "shard-1": (28121, 28122), "shard-2": (28131, 28132)}
SENTINEL_SETTINGS = ("quorum", "down-after-milliseconds", "failover-timeout", "parallel-syncs")
DATA_SETTINGS = ("maxmemory", "maxmemory-policy")
INCIDENT_FIELDS = ("group", "epoch", "cause", "old_master", "successor", "outcome")

Json = dict[str, Any]


@contextlib.contextmanager
def reserved_address() -> Iterator[None]:
    """Keeps a second run away, and fails if any other process has a port that the fleet would dial."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as reservation:
        check(try_bind(reservation, f"\0vedette-test-address-{ADDRESS}"), f"another run uses {ADDRESS}")
        for port in (*SENTINEL_PORTS, *(port for ports in SERVER_PORTS.values() for port in ports)):
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                check(try_bind(probe, (ADDRESS, port)), f"cannot listen on {ADDRESS}:{port}")
        yield


class StoredFleet(UpgradeFleet):
    """Three sentinels, a group of three servers, and optionally a cluster of two shards."""

    def __init__(self, directory: Path, has_cluster: bool) -> None:
        self.directory, self.group_names = directory, tuple(SERVER_PORTS) if has_cluster else (GROUP,)
        super().__init__(directory, bundled=True)
        # What a backup or an archive is taken of, with the groups that hold its keys.
        self.data_sets = {GROUP: [GROUP]} | ({CLUSTER: ["shard-1", "shard-2"]} if has_cluster else {})
        self.login = ["--sentinel", f"{ADDRESS}:{SENTINEL_PORTS[0]}", "--server-password-file", "data.pass"]

    def add_machines(self) -> tuple[dict[str, list[Node]], list[Node]]:
        groups = {group: [self.node(f"server-{port}", port, PASSWORD) for port in SERVER_PORTS[group]] for group in self.group_names}
        return groups, [self.node(f"sentinel-{port}", port) for port in SENTINEL_PORTS]

    def configure(self) -> None:
        """The files are part of what a release has stored."""
        for server in self.data:
            server.arguments = ["server", f"{server.name}.conf"]
        for sentinel in self.sentinels:
            sentinel.arguments = ["sentinel", "--config", f"{sentinel.name}.yaml"]

    def node(self, name: str, port: int | None = None, password: str | None = None) -> Node:
        node = Node(name, self.directory, password, port)
        node.ip, node.working_directory = ADDRESS, self.directory
        return node

    def cli(self, binary: Path, *arguments: str) -> str:
        command = [binary, *arguments]
        result = subprocess.run(
            command, cwd=self.directory, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False
        )
        check(result.returncode == 0, f"{arguments}: {result.returncode}: {result.stdout}{result.stderr}")
        return result.stdout

    def is_healthy(self) -> bool:
        clusters = self.status(self.sentinels[0]).get("clusters", [])
        return super().is_healthy() and all(cluster["serving"] and cluster["converged"] for cluster in clusters)

    def wait_until_settled(self) -> None:
        """Afterwards, every replica has the writes that its master has now."""
        self.wait_for("a healthy fleet", self.is_healthy)
        for group, servers in self.groups.items():
            offset = int(self.master(group).info()["master_repl_offset"])

            def have_caught_up(servers: list[Node] = servers, offset: int = offset) -> bool:
                return all(int(server.info()["master_repl_offset"]) >= offset for server in servers)

            self.wait_for(f"the replicas of {group}", have_caught_up)

    def of_all(self, nodes: list[Node], read: Any) -> Any:
        """The value of `read`, which must be the same on all nodes."""
        first, *others = (self.wait_for(f"a reply of {node.name}", lambda node=node: [read(node)])[0] for node in nodes)
        for node, other in zip(nodes[1:], others, strict=True):
            check(other == first, f"{node.name} has {other}, but {nodes[0].name} has {first}")
        return first

    def data_by_group(self) -> Json:
        return {group: self.of_all(servers, read_data) for group, servers in self.groups.items()}

    def data_by_set(self) -> Json:
        data = self.data_by_group()
        return {name: merge([data[group] for group in groups]) for name, groups in self.data_sets.items()}

    def report(self) -> Json:
        """All that must survive an upgrade. It holds no role, because a start may cause a failover."""
        self.wait_until_settled()
        shards = [server for server in self.data if server not in self.groups[GROUP]]
        return {
            "data": self.data_by_group(),
            "users": {group: self.of_all(servers, read_users) for group, servers in self.groups.items()},
            "data-settings": {group: self.of_all(servers, read_settings) for group, servers in self.groups.items()},
            "group-settings": self.of_all(self.sentinels, self.read_group_settings),
            "incidents": self.of_all(self.sentinels, self.read_incidents),
            "slots": self.of_all(shards, self.read_slots) if shards else None,
        }

    def read_group_settings(self, sentinel: Node) -> Json:
        settings = {}
        for group in self.status(sentinel)["groups"]:
            shown = self.settings(sentinel, group["name"])
            durability = (group.get("durability") or {}).get("wanted", "async")
            settings[group["name"]] = {name: shown[name] for name in SENTINEL_SETTINGS} | {"durability": durability}
        return settings

    def read_incidents(self, sentinel: Node) -> Json:
        return {
            str(key): {field: incident[field] for field in INCIDENT_FIELDS}
            | {"steps": [f"{step['at_ms']} {step['text']}" for step in incident["steps"]]}
            for key, incident in self.incidents(sentinel).items()
        }

    def read_slots(self, server: Node) -> Json:
        """The addresses and node IDs of the servers of each range."""
        return {
            f"{first}-{last}": sorted(f"{host}:{port} {node_id}" for host, port, node_id, *_ in nodes)
            for first, last, *nodes in server.call("CLUSTER", "SLOTS")
        }


def merge(shards: list[Json]) -> Json:
    """The data of a cluster, whichever shard holds each key."""
    merged = {"functions": shards[0]["functions"]}
    for shard in shards:
        check(shard["functions"] == merged["functions"], f"the shards have different functions: {shards}")
        for database in shard.keys() - {"functions"}:
            merged[database] = merged.get(database, {}) | shard[database]
    return merged


def read_data(server: Node) -> Json:
    info = server.info()
    with contextlib.closing(connect(server.port, server.password, ADDRESS)) as connection:
        if info.get("cluster_enabled") == "1":
            connection.call("READONLY")
        data = {"functions": sorted(pairs(it)["library_code"] for it in connection.call("FUNCTION", "LIST", "WITHCODE"))}
        for database in (name for name in info if name.startswith("db") and name[2:].isdigit()):
            connection.call("SELECT", database[2:])
            data[database] = {key: read_key(connection, key) for key in connection.call("KEYS", "*")}
    return data


def read_key(connection: resp.Connection, key: str) -> str:
    kind = connection.call("TYPE", key)
    match kind:
        case "string":
            value = connection.call("GET", key)
        case "list":
            value = connection.call("LRANGE", key, 0, -1)
        case "set":
            value = sorted(connection.call("SMEMBERS", key))
        case "zset":
            value = connection.call("ZRANGE", key, 0, -1, "WITHSCORES")
        case "hash":
            value = sorted(pairs(connection.call("HGETALL", key)).items())
            # The first release does not have this command, and so gets no such key.
            if key.endswith("expiring-field"):
                value.append(connection.call("HPEXPIRETIME", key, "FIELDS", 2, "a", "b"))
        case _:
            value = [connection.call("XRANGE", key, "-", "+"), connection.call("XPENDING", key, "workers")]
    return f"{kind} {json.dumps(value)} expires {connection.call('PEXPIRETIME', key)}"


def read_users(server: Node) -> Json:
    users = {name: pairs(server.call("ACL", "GETUSER", name)) for name in server.call("ACL", "USERS")}
    return {
        name: {field: user[field] for field in ("passwords", "commands", "keys", "channels")} | {"on": "on" in user["flags"]}
        for name, user in users.items()
    }


def read_settings(server: Node) -> Json:
    return {name: server.call("CONFIG", "GET", name)[1] for name in DATA_SETTINGS}
