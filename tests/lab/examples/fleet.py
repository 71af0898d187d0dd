"""The fleet of docs/install.md as `vedette init --tls` writes it, at the manual's addresses, and its faults."""

import re
import signal
import ssl
import subprocess
from typing import Any

from tests.lab.fleet import DATA_PORT, GROUP, READY_WITHIN_S
from tests.lab.init_fleet import InitFleet
from tests.lab.machines import Lab, Machine
from tests.lab.network import ip
from tests.lab.resp import ask, wait_for


class ManualFleet(InitFleet):
    """The first host starts as the master. Applications run on the machine `application`."""

    def __init__(self, lab: Lab, *init_options: str, system: str = "vedette") -> None:
        lab.net = "10.0.0"
        ip(f"address add {lab.net}.254/24 dev {lab.bridge.name}")
        super().__init__(lab, system, {lab.add(f"host{number}", number): "" for number in (1, 2, 3)}, folder="vedette-fleet")
        self.application = lab.add("application", 100)
        self.run_init("--tls", *init_options)
        self.tls = ssl.create_default_context(cafile=self.files / "ca/ca.crt")
        self.down_after_ms = int(re.search(r"^ +down-after-milliseconds: (\d+)", self.sentinel_file(self.hosts[0]).read_text(), re.MULTILINE)[1])

    def start(self) -> None:
        for host in self.hosts:
            self.start_host(host)
        self.await_healthy()

    def await_healthy(self) -> None:
        def is_healthy() -> bool:
            return self.settled() and all(self.cli_on(host, "status").returncode == 0 for host in self.hosts)

        wait_for("the fleet is healthy", is_healthy, READY_WITHIN_S)

    def ask_server(self, host: Machine, *words: object) -> Any:
        """None stands for any failure."""
        return ask(self.address(host), *words, timeout=2, password=self.password, tls=self.tls)

    def ask_sentinel(self, sentinel: Machine, *words: object, timeout: float = 2) -> Any:
        return ask(self.sentinel_address(sentinel), "SENTINEL", *words, timeout=timeout, password=self.sentinel_password, tls=self.tls)

    def info(self, server: Machine, section: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in (self.ask_server(server, "INFO", section) or "").splitlines() if ":" in line)

    def process(self, host: Machine, kind: str) -> subprocess.Popen[bytes]:
        """`kind` is server, sentinel or proxy."""
        return next(process for name, process in host.processes.items() if name.startswith(f"{host.name}-{kind}-"))

    def switch_over(self, host: Machine) -> None:
        done = self.cli_on(host, "failover", GROUP, "--to", f"{host.ip}:{DATA_PORT}", "--timeout", "30s")
        if done.returncode:
            raise RuntimeError(f"the switchover failed: {done.stdout}{done.stderr}")
        self.await_healthy()

    def move_leader_to(self, target: Machine) -> None:
        """No command chooses the Raft leader. A leader that stops hands over to a follower, so the other follower is stopped first."""

        def is_placed() -> bool:
            if (leader := self.leader()) is target:
                return True
            stopped = [*(host for host in self.hosts if host not in (leader, target)), leader]
            for host in stopped:
                self.process(host, "sentinel").terminate()
                self.process(host, "sentinel").wait()
            for host in stopped:
                self.start_unit(host, self.sentinel_file(host))
            self.await_healthy()
            return False

        wait_for(f"{target.ip} has the Raft leader", is_placed, READY_WITHIN_S)

    def crash(self, host: Machine) -> None:
        self.process(host, "server").kill()

    def hang(self, host: Machine) -> None:
        self.process(host, "server").send_signal(signal.SIGSTOP)

    def disconnect(self, host: Machine) -> None:
        self.lab.bridge.detach(f"v{host.name}")

    def power_off(self, host: Machine) -> None:
        # Disconnected before the kill, because a host without power sends no TCP reset.
        self.disconnect(host)
        host.signal(signal.SIGKILL)

    def await_successor(self, old_master: Machine, seconds: float) -> Machine:
        others = [host for host in self.hosts if host is not old_master]

        def promoted() -> Machine | None:
            return next((host for host in others if self.info(host, "replication").get("role") == "master"), None)

        return wait_for("a replica is promoted", promoted, seconds)
