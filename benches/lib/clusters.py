"""Clusters of Vedette, Valkey or Redis, behind one interface."""

import argparse
import binascii
import dataclasses
import glob
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time

from benches.lib.local import Connection, ask, free_ports, info
from tests.lab.programs import TARGET, VEDETTE
from tests.lab.resp import wait_for

SLOT_COUNT = 16384
RANGES = [(0, 5460), (5461, 10922), (10923, 16383)]
NODE_TIMEOUT_MS = 1000


def slot_of(key):
    tag = key.partition("{")[2].partition("}")
    return binascii.crc_hqx((tag[0] if tag[0] and tag[1] else key).encode(), 0) % SLOT_COUNT


def tag_in(first, last):
    """A hash tag whose slot lies in this range."""
    return next(tag for tag in (f"{{t{n}}}" for n in range(10**6)) if first <= slot_of(tag) <= last)


def owner_by(port, slot):
    """The port of the slot's master according to one server, or None."""
    for first, last, master, *_ in ask(port, "CLUSTER", "SLOTS") or []:
        if first <= slot <= last:
            return master[1]
    return None


@dataclasses.dataclass(frozen=True)
class Layout:
    # The slots of each shard that has any. They must be the even split that Vedette makes.
    ranges: tuple[tuple[int, int], ...] = tuple(RANGES)
    empty_shards: int = 0
    replicas: int = 2
    # For every data server. They override the defaults.
    flags: tuple[str, ...] = ()
    # If false, each shard is an independent group. Stock servers then have no failover.
    is_cluster: bool = True


DEFAULT_LAYOUT = Layout()


class Cluster:
    """Runs from `with` to its end. `shards` holds the ports of each shard, with the first master first."""

    def __init__(self, program, layout):
        self.program, self.dir, self.processes, self.commands = program, None, {}, {}
        self.layout, size = layout, 1 + layout.replicas
        count = size * (len(layout.ranges) + layout.empty_shards)
        ports = free_ports(count + max(count, 3))
        self.data_ports, self.spare_ports = ports[:count], ports[count:]
        self.shards = [self.data_ports[at : at + size] for at in range(0, count, size)]

    def __enter__(self):
        self.dir = tempfile.mkdtemp(prefix="cluster-")
        try:
            self.start()
            wait_for("the cluster is ready", self.is_ready, 60)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for port in self.processes:
            self.kill(port)
        if os.environ.get("KEEP"):
            print("kept:", self.dir)
        else:
            shutil.rmtree(self.dir, ignore_errors=True)

    def home(self, port):
        path = os.path.join(self.dir, str(port))
        os.makedirs(path, exist_ok=True)
        return path

    def server_flags(self, port):
        return [
            *("--port", str(port), "--bind", "127.0.0.1", "--dir", self.home(port), "--save", ""),
            *("--appendonly", "yes", "--repl-diskless-sync-delay", "0"),
            *("--cluster-enabled", "yes" if self.layout.is_cluster else "no", *self.layout.flags),
        ]

    def spawn(self, port, command=None):
        command = self.commands.setdefault(port, command)
        with open(os.path.join(self.dir, f"{port}.log"), "ab") as log:
            self.processes[port] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, port):
        self.processes[port].kill()
        self.processes[port].wait()

    def hang(self, port):
        self.processes[port].send_signal(signal.SIGSTOP)

    def resume(self, port):
        self.processes[port].send_signal(signal.SIGCONT)

    def erase_data(self, port):
        """Removes the data set, but not the server's memory of its place in the cluster."""
        shutil.rmtree(os.path.join(self.home(port), "appendonlydir"))
        for path in glob.glob(os.path.join(self.home(port), "*.rdb")):
            os.remove(path)

    def wait_for_servers(self):
        for port in self.data_ports:
            wait_for(f"port {port} answers", lambda port=port: ask(port, "PING") == "PONG", 15)

    def is_ready(self):
        """Every server lists all nodes that serve slots, and every replica is connected."""
        for port in self.data_ports if self.layout.is_cluster else []:
            entries = ask(port, "CLUSTER", "SLOTS") or []
            if [len(entry) for entry in entries] != [3 + self.layout.replicas] * len(self.layout.ranges):
                return False
            if "cluster_state:ok" not in (ask(port, "CLUSTER", "INFO") or ""):
                return False
        replicas = [port for shard in self.shards for port in shard[1:]]
        return all(info(port, "replication").get("master_link_status") == "up" for port in replicas)

    def agreed_owner(self, slot):
        """The slot's master if all running servers name the same running one."""
        running = [port for port in self.data_ports if self.processes[port].poll() is None]
        owners = {owner_by(port, slot) for port in running}
        return owners.pop() if len(owners) == 1 and owners <= set(running) else None


class VedetteCluster(Cluster):
    def start(self):
        self.sentinel_ports = self.spare_ports[:3]
        for shard in self.shards:
            for port in shard:
                follows = ["--replicaof", f"127.0.0.1 {shard[0]}"] if port != shard[0] else []
                self.spawn(port, [self.program, "server", *self.server_flags(port), *follows])
        self.wait_for_servers()
        names = [f"shard-{number}" for number in range(1, len(self.shards) + 1)]
        owners = names[: len(self.layout.ranges)]
        for number, port in enumerate(self.sentinel_ports, 1):
            config = {
                "id": number,
                "port": port,
                "dir": self.home(port),
                "peers": [{"id": n, "address": f"127.0.0.1:{p}"} for n, p in enumerate(self.sentinel_ports, 1)],
                "masters": [
                    {"name": name, "address": f"127.0.0.1:{shard[0]}", "quorum": 2, "down-after-milliseconds": NODE_TIMEOUT_MS}
                    for name, shard in zip(names, self.shards, strict=True)
                ],
                "clusters": [{"name": "mycluster", "shards": owners}] if self.layout.is_cluster else [],
            }
            path = os.path.join(self.dir, f"sentinel-{number}.yaml")
            with open(path, "w") as file:
                json.dump(config, file)
            self.spawn(port, [self.program, "sentinel", "--config", path])
        for name in names[len(owners) :]:
            request = ("SENTINEL", "CLUSTER", "ADD-SHARD", "mycluster", name)
            wait_for(f"{name} is a shard", lambda request=request: ask(self.sentinel_ports[0], *request, timeout=10), 60)

    def status(self):
        return json.loads(ask(self.sentinel_ports[0], "SENTINEL", "STATUS", timeout=2) or "{}")

    def is_ready(self):
        groups = self.status().get("groups", [])
        in_sync = [len(group["sync_set"]) for group in groups]
        return in_sync == [self.layout.replicas] * len(self.shards) and super().is_ready()

    def coordinator(self):
        """The port of the process that coordinates moves, if that is not one of the two masters."""
        return self.sentinel_ports[self.status()["raft_leader"] - 1]

    def begin_move(self, first, last, _source, target):
        command(self.sentinel_ports[0], "SENTINEL", "CLUSTER", "MOVE", "mycluster", f"{first}-{last}", f"shard-{target + 1}")


class StockCluster(Cluster):
    def start(self):
        if not self.layout.is_cluster:
            for master, *replicas in self.shards:
                self.spawn(master, [self.program, *self.server_flags(master)])
                for port in replicas:
                    self.spawn(port, [self.program, *self.server_flags(port), "--replicaof", "127.0.0.1", str(master)])
            self.wait_for_servers()
            return
        bus = dict(zip(self.data_ports, self.spare_ports, strict=False))
        for port in self.data_ports:
            flags = ["--cluster-port", str(bus[port]), "--cluster-node-timeout", str(NODE_TIMEOUT_MS)]
            # A replica is left out of CLUSTER SLOTS until its offset has moved.
            self.spawn(port, [self.program, *self.server_flags(port), *flags, "--repl-ping-replica-period", "1"])
        self.wait_for_servers()
        for number, (shard, (first, last)) in enumerate(zip(self.shards, self.layout.ranges, strict=False), 1):
            command(shard[0], "CLUSTER", "ADDSLOTSRANGE", first, last)
            command(shard[0], "CLUSTER", "SET-CONFIG-EPOCH", number)
        for port in self.data_ports[1:]:
            command(port, "CLUSTER", "MEET", "127.0.0.1", self.data_ports[0], bus[self.data_ports[0]])
        for master, *replicas in self.shards:
            node = command(master, "CLUSTER", "MYID")
            for port in replicas:
                wait_for("a replica knows its master", lambda p=port, n=node: ask(p, "CLUSTER", "REPLICATE", n), 30)

    def coordinator(self):
        return None


class ValkeyCluster(StockCluster):
    def begin_move(self, first, last, source, target):
        node = command(self.shards[target][0], "CLUSTER", "MYID")
        command(self.shards[source][0], "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", node)


class RedisCluster(StockCluster):
    def begin_move(self, first, last, _source, target):
        command(self.shards[target][0], "CLUSTER", "MIGRATION", "IMPORT", first, last)


def command(port, *words):
    """Like `ask`, but an error reply is raised."""
    connection = Connection(port, 10)
    try:
        return connection.call(*words)
    finally:
        connection.close()


def systems(valkey, redis):
    """A factory for each system, by its name and version."""

    def version(program):
        text = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
        return text.split("v=")[1].split()[0]

    found = {"Vedette": lambda layout=DEFAULT_LAYOUT: VedetteCluster(VEDETTE, layout)}
    if valkey:
        found[f"Valkey {version(valkey)}"] = lambda layout=DEFAULT_LAYOUT: ValkeyCluster(valkey, layout)
    if redis:
        found[f"Redis {version(redis)}"] = lambda layout=DEFAULT_LAYOUT: RedisCluster(redis, layout)
    return found


def add_peer_options(parser: argparse.ArgumentParser) -> None:
    for name, peer in (("valkey", "valkey9"), ("redis", "redis8")):
        default = os.path.join(TARGET, "peers", peer, "bin", f"{name}-server")
        parser.add_argument(f"--{name}", metavar="PATH", default=default, help=f"{name}-server; an empty path leaves it out")


def poll(condition, seconds, interval=0.002):
    """Whether the condition became true in time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if condition():
            return True
        time.sleep(interval)
    return False
