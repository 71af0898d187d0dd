"""A fleet with default settings, whose hosts each run a data server and a sentinel, and the actions of its operator."""

import json
import os
import re
import shlex
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from tests.lab.chaos.fleets import DOWN_AFTER_MS, ChaosFleet
from tests.lab.fleet import DATA_PORT, GROUP, PASSWORD, SENTINEL_PORT, info
from tests.lab.machines import Lab, Machine
from tests.lab.programs import VEDETTE, command
from tests.lab.resp import ask, wait_for

Host = tuple[Machine, ...]


def without_lines(text: str, prefix: str) -> str:
    return "".join(line for line in text.splitlines(keepends=True) if not line.lstrip().startswith(prefix))


class DefaultFleet(ChaosFleet):
    """`mode` is `async`, `sync`, `sync-disk` or `available`."""

    failover_timeout_ms = None

    def __init__(self, lab: Lab, system: str, mode: str, init_options: tuple[str, ...] = (), installer: str = VEDETTE) -> None:
        super().__init__(lab, system)
        self.mode = mode
        self.hosts: list[Host] = list(zip(self.data, self.sentinels, strict=True))
        self.offline: set[Machine] = set()
        self.generated = Path(lab.dir, "init")
        self.secrets = self.generated / self.data[0].ip / "secrets"
        if self.vedette:
            options = [*init_options, *(["--durability", mode] if mode.startswith("sync") else [])]
            command(installer, "init", "--hosts", ",".join(machine.ip for machine in self.data), "--dir", str(self.generated), *options)
            (self.secrets / "data.pass").write_text(PASSWORD + "\n")

    def generated_file(self, data_server: Machine, name: str) -> str:
        return (self.generated / data_server.ip / name).read_text().replace("/etc/vedette/secrets", str(self.secrets))

    def data_config(self, machine: Machine) -> None:
        if self.bundled:
            lines = [self.generated_file(machine, f"server-{DATA_PORT}.conf")]
        else:
            lines = [f"port {DATA_PORT}", f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", "appendonly yes"]
            if self.mode == "sync-disk":
                lines.append("appendfsync always")
            if machine is not self.data[0]:
                lines.append(f"replicaof {self.data[0].ip} {DATA_PORT}")
        # Slow commands are injected with DEBUG SLEEP.
        lines += [f"dir {machine.dir}", "enable-debug-command yes"]
        Path(self.conf(machine)).write_text("\n".join(lines) + "\n")

    def our_sentinel(self, machine: Machine) -> str:
        number = self.sentinels.index(machine) + 1
        text = self.generated_file(self.data[number - 1], f"sentinel-{number}.yaml")
        for data_server, sentinel in self.hosts:
            text = text.replace(f"{data_server.ip}:{SENTINEL_PORT}", f"{sentinel.ip}:{SENTINEL_PORT}")
        text = re.sub(r"(?m)^dir: .*", f"dir: {machine.dir}/state", text)
        text = re.sub(r"(?m)^cluster-secret-file: .*", f"cluster-secret-file: {self.secrets}/cluster.secret", text)
        mode = "\n    mode: available" if self.mode == "available" else ""
        text = re.sub(r"(?m)^( +down-after-milliseconds:) .*", rf"\1 {DOWN_AFTER_MS}{mode}", text)
        if not self.bundled:
            text = without_lines(text, "installation:")
        # The test clients do not log in to sentinels.
        return "protected-mode: no\n" + without_lines(text, "requirepass")

    def hosts_by_role(self) -> list[Host]:
        """The master's host comes first."""
        master = self.master()
        return sorted(self.hosts, key=lambda host: master not in host)

    def disconnect(self, machines: list[Machine]) -> None:
        self.lab.bridge.detach(*(f"v{machine.name}" for machine in machines))
        self.offline.update(machines)

    def power_off(self, *hosts: Host) -> None:
        machines = [machine for host in hosts for machine in host]
        # Stopped and disconnected before the kill, because a host without power sends no TCP reset.
        for machine in machines:
            machine.signal(signal.SIGSTOP)
        self.disconnect(machines)
        for machine in machines:
            machine.power_off()

    def shut_down(self, *hosts: Host) -> None:
        machines = [machine for host in hosts for machine in host]
        for machine in machines:
            machine.signal(signal.SIGTERM)
        for machine in machines:
            try:
                # TimeoutStopSec of the generated systemd units.
                machine.processes[machine.name].wait(60)
            except subprocess.TimeoutExpired:
                machine.signal(signal.SIGKILL)
        self.disconnect(machines)

    def boot(self, *hosts: Host) -> None:
        for machine in (machine for host in hosts for machine in host):
            self.lab.bridge.attach(f"v{machine.name}")
            self.offline.discard(machine)
            if machine in self.data:
                self.start_data(machine)
            else:
                self.start_sentinel(machine)

    def online_sentinels(self) -> list[tuple[str, int]]:
        return [self.address(machine) for machine in self.sentinels if machine not in self.offline]

    def accepts_writes(self) -> bool:
        """Whether all running sentinels name one master, and it acknowledges a write."""
        named = {tuple(ask(address, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP) or ()) for address in self.online_sentinels()}
        if len(named) != 1 or () in named:
            return False
        host, port = named.pop()
        return ask((host, int(port)), "SET", "probe", 1, timeout=1, password=PASSWORD) == "OK"

    def serves_within(self, seconds: float) -> bool:
        # Two probes, because a restarted stock master can accept one write just before it is demoted.
        def serves() -> bool:
            first = self.accepts_writes()
            time.sleep(0.5)
            return first and self.accepts_writes()

        try:
            wait_for("the group accepts writes", serves, seconds)
        except TimeoutError:
            return False
        return True

    def cli(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        sentinels = ",".join(f"{host}:{port}" for host, port in self.online_sentinels())
        environment = os.environ | {"VEDETTE_SENTINEL": sentinels}
        return subprocess.run(
            [VEDETTE, *arguments], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)

    def problems(self) -> list[dict[str, Any]]:
        return json.loads(self.cli("status", "--json").stdout or "{}").get("problems", [])

    def run_force_step(self, problems: list[dict[str, Any]]) -> list[str]:
        """Runs the first `force` step that the status offers, and returns its commands."""
        steps = [step for problem in problems for step in problem["steps"] if step["action"] == "force" and step.get("commands")]
        executed = []
        for arguments in steps[0]["commands"] if steps else ():
            result = self.cli(*arguments)
            executed.append(shlex.join(["vedette", *arguments]) + (f" (exit status {result.returncode})" if result.returncode else ""))
        return executed

    def repair_redis_sentinel(self, seconds: float) -> list[str]:
        """Requests a failover. If that does not help, promotes the server with the highest offset and monitors it."""
        executed = ["SENTINEL FAILOVER"]
        if ask(self.online_sentinels()[0], "SENTINEL", "FAILOVER", GROUP, timeout=2) and self.serves_within(seconds):
            return executed
        servers = [machine for machine in self.data if machine not in self.offline]
        best = max(servers, key=lambda machine: int(info(self.address(machine), "replication").get("master_repl_offset", -1)))
        for machine in servers:
            target = ("NO", "ONE") if machine is best else self.address(best)
            ask(self.address(machine), "REPLICAOF", *target, timeout=2, password=PASSWORD)
            executed.append("REPLICAOF")
        for address in self.online_sentinels():
            for words in (("REMOVE", GROUP), ("MONITOR", GROUP, *self.address(best), 2), ("SET", GROUP, "auth-pass", PASSWORD)):
                ask(address, "SENTINEL", *words, timeout=2)
                executed.append(f"SENTINEL {words[0]}")
        return executed
