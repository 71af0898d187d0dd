"""A fleet in three zones, in which every process has its own machine, password files and certificate.

It starts with the master on d1 and the leader on s1, both in zone a. If that zone is lost, d2 is the successor, and s2
is the likely leader.
"""

import json
import re
import shutil
import signal
import ssl
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.lab.chaos.certificates import Authority
from tests.lab.chaos.default_fleet import DefaultFleet
from tests.lab.chaos.fleets import DISK_MB
from tests.lab.fleet import DATA_PORT, GROUP, PASSWORD
from tests.lab.machines import Lab, Machine
from tests.lab.programs import ROOT, VEDETTE
from tests.lab.resp import Connection, ReplyError, ask, wait_for
from tests.lab.upgrade.manual import SERVERS, read_rules

ZONES = "abc"
RULES = {task: rules for (task, place), rules in read_rules(Path(ROOT)).items() if place == SERVERS}
OPTIONAL_RULES = ["+client|pause", "+client|unpause", "+config|get", "+config|set", "+acl|list", "+client|list", "+pubsub|numsub"]
# The upper ends of the election timeouts of s1, s2 and s3.
ELECTION_MAX_MS = (1100, 2000, 8000)
TIMEOUT_S = 3
START_WITHIN_S = 60


@dataclass(frozen=True)
class Setup:
    stock: bool = False
    durability: str = "async"
    tls: bool = False
    # The sentinels and the replicas have their own users: "minimal" with the documented rules, "full" also with the optional ones.
    users: str = ""
    # d3 can be promoted too, although d2 is preferred.
    second_candidate: bool = False
    # Small disks in memory, which are quick to fill.
    small_disks: bool = True


def sentinel_rules(stock: bool) -> list[str]:
    return RULES["Sentinel"] + ([] if stock else RULES["Sentinel, bundled servers"])


def replace_file(path: Path, text: str) -> None:
    """By renaming, so that a daemon never reloads half a file."""
    partial = path.with_suffix(".partial")
    partial.touch(0o600)
    partial.write_text(text)
    partial.rename(path)


class ZonedFleet(DefaultFleet):
    own_clocks = False

    def __init__(self, lab: Lab, setup: Setup, program: str = VEDETTE) -> None:
        zones = ",".join(f"{lab.net}.{number}={zone}" for number, zone in enumerate(ZONES, 11))
        options = ("--zone", zones, *(["--tls"] if setup.tls else []))
        super().__init__(lab, "vedette+redis" if setup.stock else "vedette", setup.durability, options, program)
        self.setup = setup
        # What the next process and the command line run.
        self.program = program
        self.password = PASSWORD
        # Keys that no failover may lose.
        self.confirmed: list[str] = []
        self.admin_connections: dict[Machine, Connection] = {}
        self.authority = Authority(Path(lab.dir, "ca")) if setup.tls else None
        self.tls = ssl.create_default_context(cafile=self.authority.certificate) if self.authority else None

    def __getitem__(self, name: str) -> Machine:
        machine: Machine = self.lab.machines[name]
        return machine

    def folder(self, machine: Machine) -> Path:
        """Its /etc/vedette."""
        return Path(self.lab.dir, "etc", machine.name)

    def conf(self, machine: Machine) -> str:
        return str(self.folder(machine) / (f"server-{DATA_PORT}.conf" if machine in self.data else f"sentinel-{machine.name[1]}.yaml"))

    def localize(self, machine: Machine, text: str) -> str:
        return text.replace(str(self.secrets), "/etc/vedette/secrets").replace("/etc/vedette", str(self.folder(machine)))

    def install(self, machine: Machine) -> None:
        folder = self.folder(machine)
        shutil.copytree(self.secrets, folder / "secrets")
        if self.authority:
            (folder / "tls").mkdir()
            shutil.copy(self.authority.certificate, folder / "tls")
            replace_file(folder / "tls/host.crt", self.authority.issue(folder / "tls/host.key", machine.ip))
        if self.setup.small_disks:
            machine.small_disk(DISK_MB)

    def tls_files(self, machine: Machine) -> dict[str, str]:
        names = {"tls-cert-file": "host.crt", "tls-key-file": "host.key", "tls-ca-cert-file": "ca.crt"}
        return {setting: str(self.folder(machine) / "tls" / name) for setting, name in names.items()}

    def reload(self, machine: Machine) -> None:
        """Makes a daemon load its changed files."""
        if not (self.setup.stock and machine in self.data):
            machine.signal(signal.SIGHUP)
            return
        # A stock server skips a CONFIG SET that changes no value, so each path gets another spelling.
        for setting in self.tls_files(machine):
            current = Path(self.admin(machine, "CONFIG", "GET", setting)[1])
            self.admin(machine, "CONFIG", "SET", setting, f"{current.parent}/../tls/{current.name}")

    def data_config(self, machine: Machine) -> None:
        super().data_config(machine)
        priority = {"d1": 100, "d2": 10, "d3": 100 if self.setup.second_candidate else 0}[machine.name]
        lines = [f"replica-priority {priority}"]
        if self.setup.stock:
            lines.append("repl-diskless-sync-delay 0")
        if self.setup.stock and self.setup.tls:
            lines += ["port 0", f"tls-port {DATA_PORT}", "tls-replication yes", "tls-auth-clients optional"]
            lines += [f"{setting} {path}" for setting, path in self.tls_files(machine).items()]
        if self.setup.users:
            rules = sentinel_rules(self.setup.stock) + (OPTIONAL_RULES if self.setup.users == "full" else [])
            lines += [f"user sentinel on >{PASSWORD} {' '.join(rules)}", f"user replication on >{PASSWORD} {' '.join(RULES['Replication'])}"]
            lines.append("masteruser replication")
        file = Path(self.conf(machine))
        file.write_text(self.localize(machine, file.read_text()) + "\n".join(lines) + "\n")

    def our_sentinel(self, machine: Machine) -> str:
        text = self.localize(machine, super().our_sentinel(machine))
        if self.setup.stock:
            zones = {f"{server.ip}:{DATA_PORT}": zone for server, zone in zip(self.data, ZONES, strict=True)}
            text = re.sub(r"(?m)^    quorum: .*", rf"\g<0>\n    zones: {json.dumps(zones)}", text)
        if self.setup.users:
            text += "auth-user: sentinel\n"
        return text + f"raft: {{ election-milliseconds-min: 1000, election-milliseconds-max: {ELECTION_MAX_MS[self.sentinels.index(machine)]} }}\n"

    def start(self) -> None:
        for machine in self.data + self.sentinels:
            self.install(machine)
        for machine in self.data:
            self.data_config(machine)
            self.start_data(machine)
            self.await_answer(machine)
        self.start_sentinels()
        if self.setup.stock and self.setup.users == "minimal":
            # With these rules, only a promotion makes the master start as a replica.
            self.switch_to(self["d2"])
            self.switch_to(self["d1"])
        self.await_health()
        for _ in range(10):
            if self.leader() is self["s1"]:
                break
            self.replace_leader()
        else:
            raise RuntimeError("s1 does not become the leader")
        self.await_health()
        if self.named_master() is not self["d1"]:
            raise RuntimeError("the master has changed during the start")

    def switch_to(self, server: Machine) -> None:
        def is_in_sync() -> bool:
            return [len(group["sync_set"]) for group in self.status(self["s1"]).get("groups", [])] == [2]

        def has_switched() -> bool:
            return self.cli_at(self["s1"], "failover", "--to", f"{server.ip}:{DATA_PORT}").returncode == 0

        wait_for(f"{server.name} is the master", lambda: is_in_sync() and has_switched(), START_WITHIN_S)

    def ask(self, machine: Machine, *words: object) -> Any:
        """Asks as a new client. None stands for any failure."""
        password = self.password if machine in self.data else None
        return ask(self.address(machine), *words, timeout=TIMEOUT_S, password=password, tls=self.tls)

    def connect(self, server: Machine) -> Connection:
        return Connection(self.address(server), TIMEOUT_S, self.password, self.tls)

    def admin(self, server: Machine, *words: object) -> Any:
        """Uses a connection that stays open, so that it can repair a server that refuses new ones."""
        if server in self.admin_connections:
            try:
                return self.admin_connections[server].call(*words)
            except OSError:
                self.admin_connections.pop(server).close()
        self.admin_connections[server] = self.connect(server)
        return self.admin_connections[server].call(*words)

    def await_answer(self, machine: Machine) -> None:
        wait_for(f"{machine.name} answers", lambda: self.ask(machine, "INFO", "server"), START_WITHIN_S)

    def restart(self, machine: Machine) -> None:
        machine.signal(signal.SIGTERM)
        machine.processes[machine.name].wait(START_WITHIN_S)
        (self.start_data if machine in self.data else self.start_sentinel)(machine)
        self.await_answer(machine)

    def restart_failed_sentinels(self, among: list[Machine]) -> None:
        """As the systemd unit does."""
        for machine in among:
            if machine in self.sentinels and machine.processes[machine.name].poll() == 1:
                self.start_sentinel(machine)

    def status(self, sentinel: Machine) -> dict[str, Any]:
        """Empty if the sentinel does not answer."""
        status: dict[str, Any] = json.loads(self.ask(sentinel, "SENTINEL", "STATUS") or "{}")
        return status

    def cli_at(self, sentinel: Machine, *arguments: str) -> subprocess.CompletedProcess[str]:
        tls = ["--tls", "--cacert", str(self.authority.certificate)] if self.authority else []
        argv = [self.program, *arguments, "--sentinel", "{}:{}".format(*self.address(sentinel)), *tls]
        return subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)

    def operate(self, *arguments: str) -> None:
        done = self.cli_at(self["s1"], *arguments)
        if done.returncode:
            raise RuntimeError(f"vedette {' '.join(arguments)}: {done.stdout}{done.stderr}".strip())

    def is_healthy(self, sentinel: Machine) -> bool:
        return self.cli_at(sentinel, "status").returncode == 0

    def await_health(self) -> None:
        def is_ready(sentinel: Machine) -> bool:
            status = self.status(sentinel)
            return bool(status.get("tolerance", {}).get("any_zone")) and [len(group["sync_set"]) for group in status["groups"]] == [2]

        def all_are_healthy() -> bool:
            time.sleep(0.3)
            return all(map(is_ready, self.sentinels)) and all(map(self.is_healthy, self.sentinels))

        try:
            wait_for("every sentinel is healthy, and survives any zone", all_are_healthy, START_WITHIN_S)
        except TimeoutError as error:
            reports = {self.cli_at(sentinel, "status").stdout.split("\n\nmymaster")[0] for sentinel in self.sentinels}
            raise TimeoutError("\n".join([str(error), *reports])) from None

    def leader(self) -> Machine | None:
        leaders = [sentinel for sentinel in self.sentinels if self.status(sentinel).get("raft_role") == "leader"]
        return leaders[0] if len(leaders) == 1 else None

    def replace_leader(self) -> None:
        """Stops the leader until there has been an election."""
        if leader := self.leader():
            others = [sentinel for sentinel in self.sentinels if sentinel is not leader]
            term = self.status(leader).get("raft_term", 0)
            leader.signal(signal.SIGSTOP)
            try:
                wait_for("an election", lambda: any(it.get("raft_leader") and it["raft_term"] > term for it in map(self.status, others)), 30)
            finally:
                leader.signal(signal.SIGCONT)
        time.sleep(1)

    def named_master(self) -> Machine | None:
        """None unless the sentinels that name a master agree."""
        replies = [self.ask(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP) for sentinel in self.sentinels if sentinel not in self.offline]
        named = {reply[0] for reply in replies if reply}
        return next((server for server in self.data if {server.ip} == named), None)

    def write_confirmed(self) -> None:
        """Writes a key to the first master, and records it if a replica confirms it."""
        key = f"key:{time.monotonic_ns()}"
        try:
            self.admin(self["d1"], "SET", key, "x" * 2000)
            if self.admin(self["d1"], "WAIT", 1, 500):
                self.confirmed.append(key)
        except (OSError, ReplyError):
            # A write that is not confirmed may be lost.
            pass

    def new_client_error(self) -> str:
        """Why a new client cannot write. Empty if it can."""
        master = self.named_master()
        if not master:
            return "the sentinels name no master"
        try:
            connection = self.connect(master)
            try:
                connection.call("SET", "probe", 1)
            finally:
                connection.close()
        except (OSError, ReplyError) as error:
            return f"{master.name}: {error}"
        return ""
