"""Fleets whose hosts are network namespaces in zones, with a delay between the zones."""

import ctypes
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import resp
from programs import ROOT, VEDETTE

sys.path.append(os.path.join(ROOT, "tests/chaos"))
from machines import Lab, Machine, command

DATA_PORT, PROXY_PORT, SENTINEL_PORT = 6379, 6378, 26379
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
CLONE_NEWNET = 0x40000000
# As under systemd, each process is scheduled on its own and gets no Ctrl-C. It still ends with this program.
DETACHED = ["setpriv", "--pdeathsig", "KILL", "setsid"]

Json = dict[str, Any]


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
    """Each zone has a bridge, which reaches the central one through tests/chaos/delay.py."""

    def __init__(self) -> None:
        super().__init__(real=True)
        self._relays: dict[str, subprocess.Popen[bytes]] = {}

    def add_host(self, zone: str) -> Machine:
        if zone not in self._relays:
            self._add_zone(zone)
        number = 11 + len(self.machines)
        host = self.add(f"{zone}{number}", number)
        command("ip", "link", "set", f"v{host.name}", "master", f"zone-{zone}")
        return host

    def _add_zone(self, zone: str) -> None:
        lines = [f"link add zone-{zone} up type bridge"]
        for end, bridge in ((f"in-{zone}", f"zone-{zone}"), (f"out-{zone}", "br0")):
            lines += [f"link add {end} up type veth peer name {end}-port", f"link set {end}-port master {bridge} up"]
        command("ip", "-batch", "-", text="\n".join(lines) + "\n")
        argv = [sys.executable, os.path.join(ROOT, "tests/chaos/delay.py"), f"in-{zone}", f"out-{zone}"]
        relay = self._relays[zone] = subprocess.Popen(DETACHED + argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        # A round trip passes the relays of both zones twice.
        share_ms = STANDBY_ROUND_TRIP_MS - ZONE_ROUND_TRIP_MS / 2 if zone == STANDBY else ZONE_ROUND_TRIP_MS / 2
        relay.stdin.write(b"%f\n" % (share_ms / 2))
        if relay.stdout.readline() != b"ok\n":
            raise RuntimeError(f"delay.py for zone {zone} has exited")

    def close(self, keep: bool = False) -> None:
        for zone, relay in self._relays.items():
            relay.kill()
            relay.wait()
            for link in ("zone", "in", "out"):
                command("ip", "link", "del", f"{link}-{zone}")
        super().close(keep)


class Fleet:
    """Runs the command lines of the systemd units, with each host's paths moved into the network's directory."""

    def __init__(self, network: Network, layout: str, system: str) -> None:
        self.network, self.is_stock = network, system == "stock"
        self.name = "mycluster" if system == "cluster" else "mymaster"
        # One hash tag for each shard.
        self.tags = "bca" if system == "cluster" else "a"
        data, witnesses = LAYOUTS[layout]
        self.zone = {network.add_host(zone): zone for zone in data + witnesses}
        self.hosts = list(self.zone)
        self.data_hosts = self.hosts[: len(data)]
        self.has_standby = STANDBY in data
        self.password: str | None = None
        self._sentinel_password: str | None = None
        self._files = Path(network.dir, f"files-{layout}")
        if self.is_stock:
            for host in self.hosts:
                self._write_stock_files(host)
        else:
            self._run_init()
        self.start(self.hosts)
        self.await_healthy()
        groups = self.status(self.hosts[0])["groups"]
        self.down_after_s = groups[0]["down_after_ms"] / 1000
        self.sync_quorum = groups[0]["sync_quorum"]

    def _run_init(self) -> None:
        flags = ["--hosts", ",".join(host.ip for host in self.data_hosts), "--durability", "sync", "--proxy"]
        flags += [f"--zone={host.ip}={zone}" for host, zone in self.zone.items()]
        flags += [f"--witness={host.ip}" for host in self.hosts if host not in self.data_hosts]
        if self.has_standby:
            flags += ["--standby-zone", STANDBY]
        if len(self.tags) > 1:
            flags += ["--shards", str(len(self.tags))]
        self.log(command(VEDETTE, "init", "--dir", str(self._files), *flags).stdout)
        for host in self.hosts:
            folder = self._files / host.ip
            for path in folder.iterdir():
                if path.suffix in (".yaml", ".conf", ".env"):
                    text = re.sub(r"/run/credentials/\S+cluster-secret", "/etc/vedette/secrets/cluster.secret", path.read_text())
                    # The rows cause more failovers in a minute than the flapping guard allows.
                    text = text.replace("\n    quorum:", "\n    failovers-max: 0\n    quorum:")
                    path.write_text(text.replace("/etc/vedette", str(folder)).replace("/var/lib/vedette", host.dir))
        secrets = self._files / self.hosts[0].ip / "secrets"
        self.password = (secrets / "data.pass").read_text().strip()
        self._sentinel_password = (secrets / "sentinel.pass").read_text().strip()

    def _write_stock_files(self, host: Machine) -> None:
        folder, master, number = self._files / host.ip, self.hosts[0], self.hosts.index(host) + 1
        folder.mkdir(parents=True)
        secret = folder / "cluster.secret"
        secret.touch(0o600)
        secret.write_text("the secret of a temporary fleet of sentinels")
        group = {
            "name": self.name,
            "address": f"{master.ip}:{DATA_PORT}",
            "quorum": len(self.outside(STANDBY)) // 2 + 1,
            "down-after-milliseconds": 2000,
            "failovers-max": 0,
            # A confirmed write must have left the master's zone.
            "sync-quorum": len(self.inside(self.zone[master])),
            **({"standby-zone": STANDBY} if self.has_standby else {}),
        }
        settings = {
            "id": number,
            "bind": host.ip,
            "dir": f"{host.dir}/sentinel-{number}",
            "availability-zone": self.zone[host],
            "protected-mode": False,
            "cluster-secret-file": str(secret),
            "peers": [{"id": n, "address": f"{peer.ip}:{SENTINEL_PORT}"} for n, peer in enumerate(self.hosts, 1)],
            "masters": [group],
        }
        (folder / f"sentinel-{number}.yaml").write_text("".join(f"{k}: {json.dumps(v)}\n" for k, v in settings.items()))
        sentinels = [f"{peer.ip}:{SENTINEL_PORT}" for peer in sorted(self.hosts, key=lambda peer: peer is not host)]
        (folder / "cli.yaml").write_text(f"sentinels: {json.dumps(sentinels)}\n")
        if host in self.data_hosts:
            role = "" if host is master else f"replicaof {master.ip} {DATA_PORT}\n"
            (folder / f"server-{DATA_PORT}.conf").write_text(f"protected-mode no\nappendonly yes\nrepl-diskless-sync-delay 0\n{role}")
            (folder / f"proxy-{self.name}.env").write_text(f"VEDETTE_PROXY_LISTEN={host.ip}:{PROXY_PORT}\nVEDETTE_PROXY_WAIT=30\n")

    def log(self, text: str) -> None:
        with open(Path(self.network.dir, "steps.log"), "a") as file:
            print(datetime.now(UTC).time().isoformat("milliseconds"), text, file=file)

    def inside(self, zone: str) -> list[Machine]:
        return [host for host in self.hosts if self.zone[host] == zone]

    def outside(self, zone: str) -> list[Machine]:
        return [host for host in self.hosts if self.zone[host] != zone]

    def host_at(self, address: str) -> Machine:
        return next(host for host in self.hosts if address.startswith(f"{host.ip}:"))

    def _environment(self, host: Machine) -> list[str]:
        return ["env", f"VEDETTE_CLI_CONFIG={self._files / host.ip}/cli.yaml"]

    def start(self, hosts: list[Machine]) -> None:
        server = ["redis-server"] if self.is_stock else [VEDETTE, "server"]
        for host in hosts:
            self.log(f"start {host.name}")
            # The sentinels tell proxies apart by their host names.
            with_hostname = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host.name]
            for path in sorted((self._files / host.ip).glob("*-*.*"), reverse=True):
                state = Path(host.dir, path.stem)
                state.mkdir(0o700, exist_ok=True)
                if path.match("server-*.conf"):
                    argv = [*server, str(path), "--dir", str(state)]
                elif path.match("sentinel-*.yaml"):
                    argv = [VEDETTE, "sentinel", "--config", str(path)]
                else:
                    variables = re.findall(r"^\w+=.*", path.read_text(), re.MULTILINE)
                    argv = [*self._environment(host), *variables, VEDETTE, "proxy", self.name, "--mode", "transparent"]
                host.spawn(f"{host.name}-{path.stem}", DETACHED + with_hostname + argv)

    def cut(self, zone: str) -> None:
        self.network.cut(self.inside(zone), self.outside(zone))
        self.log(f"cut off {zone}")

    def heal(self) -> None:
        self.network.heal()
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

    def vedette(self, host: Machine, *words: str, check: bool = True) -> str:
        self.log(f"{host.name}$ vedette {' '.join(words)}")
        done = command("ip", "netns", "exec", host.name, *self._environment(host), VEDETTE, *words, check=False)
        output = done.stdout + done.stderr
        self.log(f"exit status {done.returncode}\n{output}")
        require(not check or done.returncode == 0, f"vedette {' '.join(words)} exited with {done.returncode}: {output}")
        return done.stdout

    def status(self, host: Machine) -> Json:
        connection = connect(host, (host.ip, SENTINEL_PORT), self._sentinel_password, 10)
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
                        self.vedette(host, "status", "--verbose", check=False)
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
            if group["situation"] != "ok" or group["failover"] or len(replicas) != len(self.data_hosts) - 1:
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
