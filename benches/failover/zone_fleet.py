"""Fleets whose hosts are network namespaces in zones, with a delay between the zones."""

import ctypes
import json
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from tests.lab import resp
from tests.lab.fleet import DATA_PORT, SENTINEL_PORT, Json
from tests.lab.init_fleet import DETACHED, InitFleet
from tests.lab.machines import Lab, Machine
from tests.lab.network import CLONE_NEWNET, Bridge, Delay, ip

PROXY_PORT = 6378
ZONE_ROUND_TRIP_MS, STANDBY_ROUND_TRIP_MS = 2, 80
STANDBY = "dr"
# name: (zones of the data hosts, zones of the witnesses)
LAYOUTS = {
    "three-zones": (["a", "b", "c"], []),
    "two-sites": (["a", "a", "b", "b"], ["c"]),
    "standby": (["a", "b", "c", STANDBY, STANDBY], [STANDBY]),
}
SYSTEMS = ("group", "cluster", "stock")
PATIENCE_S = 60


class Failure(Exception):
    """A write was lost, or the fleet is in a wrong state."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def connect(origin: Machine, address: tuple[str, int], password: str | None, timeout: float) -> resp.Connection:
    """Opens a connection from a host. It uses a thread of its own, because a namespace applies to a whole thread."""

    def inside() -> resp.Connection:
        with open(f"/run/netns/{origin.name}") as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise RuntimeError(f"cannot enter the namespace of {origin.name}")
        return resp.Connection(address, timeout, password)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(inside).result()


class Network(Lab):
    """Each zone has a bridge, which reaches the central one through a delay."""

    def __init__(self) -> None:
        super().__init__(real=True)
        self._zones: dict[str, tuple[Bridge, Delay]] = {}

    def add_host(self, zone: str) -> Machine:
        if zone not in self._zones:
            self._add_zone(zone)
        number = 11 + len(self.machines)
        host = self.add(f"{zone}{number}", number)
        self._zones[zone][0].attach(f"v{host.name}")
        return host

    def _add_zone(self, zone: str) -> None:
        bridge = Bridge(f"zone-{zone}")
        for end, side in ((f"in-{zone}", bridge), (f"out-{zone}", self.bridge)):
            ip(f"link add {end} up type veth peer name {end}-port")
            side.attach(f"{end}-port")
        delay = Delay(f"in-{zone}", f"out-{zone}", DETACHED)
        self._zones[zone] = bridge, delay
        # A round trip passes the delays of both zones.
        delay.set_round_trip(STANDBY_ROUND_TRIP_MS - ZONE_ROUND_TRIP_MS / 2 if zone == STANDBY else ZONE_ROUND_TRIP_MS / 2)

    def close(self, keep: bool = False) -> None:
        for zone, (bridge, delay) in self._zones.items():
            delay.close()
            bridge.delete()
            ip(f"link delete in-{zone}", f"link delete out-{zone}")
        super().close(keep)


class ZoneFleet(InitFleet):
    """Runs the command lines of the systemd units."""

    def __init__(self, network: Network, layout: str, system: str) -> None:
        self.is_stock = system == "stock"
        self.name = "mycluster" if system == "cluster" else "mymaster"
        # One hash tag for each shard.
        self.tags = "bca" if system == "cluster" else "a"
        data, witnesses = LAYOUTS[layout]
        zone_of = {network.add_host(zone): zone for zone in data + witnesses}
        super().__init__(network, "vedette+redis" if self.is_stock else "vedette", zone_of, len(witnesses), f"files-{layout}")
        self.has_standby, self.password = STANDBY in data, None
        if self.is_stock:
            for host in self.hosts:
                self._write_stock_files(host)
        else:
            self._run_init()
        self.start_hosts(self.hosts)
        self.await_healthy()
        groups = self.status(self.hosts[0])["groups"]
        self.down_after_s = groups[0]["down_after_ms"] / 1000
        self.sync_quorum = groups[0]["sync_quorum"]

    def _run_init(self) -> None:
        flags = ["--durability", "sync", "--proxy"]
        if self.has_standby:
            flags += ["--standby-zone", STANDBY]
        if len(self.tags) > 1:
            flags += ["--shards", str(len(self.tags))]
        self.log(self.run_init(*flags))
        for file in map(self.sentinel_file, self.hosts):
            # The rows cause more failovers in a minute than the flapping guard allows.
            file.write_text(file.read_text().replace("\n    quorum:", "\n    failovers-max: 0\n    quorum:"))

    def group_settings(self, name: str) -> Json:
        return super().group_settings(name) | {
            "quorum": len(self.outside(STANDBY)) // 2 + 1,
            # A confirmed write must have left the master's zone.
            "sync-quorum": len(self.inside(self.zone_of[self.hosts[0]])),
            **({"standby-zone": STANDBY} if self.has_standby else {}),
        }

    def _write_stock_files(self, host: Machine) -> None:
        folder, master = self.files / host.ip, self.hosts[0]
        folder.mkdir(parents=True)
        self.sentinel_file(host).write_text(json.dumps(self.sentinel_settings(host) | {"availability-zone": self.zone_of[host]}))
        sentinels = [f"{peer.ip}:{SENTINEL_PORT}" for peer in sorted(self.hosts, key=lambda peer: peer is not host)]
        (folder / "cli.yaml").write_text(f"sentinels: {json.dumps(sentinels)}\n")
        if host in self.data:
            role = "" if host is master else f"replicaof {master.ip} {DATA_PORT}\n"
            (folder / f"server-{DATA_PORT}.conf").write_text(f"protected-mode no\nappendonly yes\nrepl-diskless-sync-delay 0\n{role}")
            (folder / f"proxy-{self.name}.env").write_text(f"VEDETTE_PROXY_LISTEN={host.ip}:{PROXY_PORT}\nVEDETTE_PROXY_WAIT=30\n")

    def log(self, text: str) -> None:
        with open(Path(self.lab.dir, "steps.log"), "a") as file:
            print(datetime.now(UTC).time().isoformat("milliseconds"), text, file=file)

    def inside(self, zone: str) -> list[Machine]:
        return [host for host in self.hosts if self.zone_of[host] == zone]

    def outside(self, zone: str) -> list[Machine]:
        return [host for host in self.hosts if self.zone_of[host] != zone]

    def host_at(self, address: str) -> Machine:
        return next(host for host in self.hosts if address.startswith(f"{host.ip}:"))

    def start_hosts(self, hosts: list[Machine]) -> None:
        for host in hosts:
            self.log(f"start {host.name}")
            self.start_host(host)

    def cut(self, zone: str) -> None:
        self.lab.cut(self.inside(zone), self.outside(zone))
        self.log(f"cut off {zone}")

    def heal(self) -> None:
        self.lab.heal()
        self.log("restored the network")

    def kill(self, hosts: list[Machine], lose_unsynced: bool) -> None:
        # Stopping them first keeps one from reacting to the end of another.
        for host in hosts:
            host.signal(signal.SIGSTOP)
        for host in hosts:
            if lose_unsynced:
                host.power_off()
            else:
                host.signal(signal.SIGKILL)
            host.processes.clear()
            self.log(f"killed {host.name}")

    def operate(self, host: Machine, *words: str, check: bool = True) -> str:
        self.log(f"{host.name}$ vedette {' '.join(words)}")
        done = self.cli_on(host, *words)
        output = done.stdout + done.stderr
        self.log(f"exit status {done.returncode}\n{output}")
        require(not check or done.returncode == 0, f"vedette {' '.join(words)} exited with {done.returncode}: {output}")
        return done.stdout

    def status(self, host: Machine) -> Json:
        connection = connect(host, (host.ip, SENTINEL_PORT), self.sentinel_password, 10)
        try:
            return json.loads(connection.call("SENTINEL", "STATUS"))
        finally:
            connection.close()

    def masters(self, host: Machine) -> dict[str, str]:
        return {group["name"]: group["master"]["address"] for group in self.status(host)["groups"]}

    def await_no_problem(self, find_problem: Callable[[], str | None]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while problem := find_problem():
            ended = [name for host in self.hosts for name, process in host.processes.items() if process.poll() is not None]
            require(not ended, f"exited: {', '.join(ended)}")
            if time.monotonic() > deadline:
                for host in self.hosts:
                    if host.processes:
                        self.operate(host, "status", "--verbose", check=False)
                raise Failure(f"after {PATIENCE_S} s, {problem}")
            time.sleep(0.2)

    def await_healthy(self, is_switched: bool = False) -> None:
        """Waits until all sentinels see no problem, and exactly one site has the masters, the sync sets and the votes."""
        active = set(self.inside(STANDBY) if is_switched else self.outside(STANDBY))
        self.await_no_problem(
            lambda: next((f"{host.name}: {found}" for host in self.hosts if (found := self._problem(host, active))), None)
        )

    def _problem(self, host: Machine, active: set[Machine]) -> str | None:
        try:
            status = self.status(host)
        except (OSError, resp.ReplyError) as error:
            return f"the sentinel does not answer: {error}"
        if not status["fresh"] or len(status["groups"]) != len(self.tags):
            return "the sentinel has no current view"
        for group in status["groups"]:
            replicas = group["replicas"]
            if group["situation"] != "ok" or group["failover"] or len(replicas) != len(self.data) - 1:
                return f"{group['name']} has {len(replicas)} replicas: {group['summary']}"
            if self.host_at(group["master"]["address"]) not in active:
                return f"the master of {group['name']} is in the wrong site"
            for replica in replicas:
                is_active = self.host_at(replica["address"]) in active
                if not replica["link_up"] or replica["in_sync_set"] != is_active or replica.get("standby", False) == is_active:
                    return f"a replica is in the wrong state: {replica}"
        if not all(cluster["serving"] and cluster["converged"] for cluster in status.get("clusters", [])):
            return "the cluster is not serving"
        sentinels = (status.get("tolerance") or {}).get("sentinels", [])
        voters = [sentinel["address"] for sentinel in sentinels if sentinel["voter"]]
        if set(map(self.host_at, voters)) != active or sum(s["reachable"] for s in sentinels) != len(self.hosts):
            return f"a sentinel is in the wrong state: {sentinels}"
        return next((f"{p['kind']}: {p['evidence']}" for p in status["problems"] if p["severity"] != "notice"), None)
