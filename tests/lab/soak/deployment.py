"""The hosts of the fleet as an operator and the applications see them."""

import contextlib
import functools
import json
import re
import ssl
from typing import Any

from tests.lab.hosts import UNITS, Host, SystemdFleet, blocks, wait_until
from tests.lab.install.steps import host_at
from tests.lab.resp import Connection
from tests.lab.soak.gaps import Gaps
from tests.lab.soak.model import SENTINEL_PORT, SERVER_PORT, Logins, Model

Json = dict[str, Any]
POLL_S = 0.4
TIMEOUT_S = 20
# For every condition that must come true. It allows for a busy machine, and is too short for a gap's warning to end by itself.
DEADLINE_S = 150


@functools.cache
def trusting(ca: str) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=ca)


def find_block(page: str, heading: str, text: str) -> str:
    """The first block under the heading that contains the text."""
    return str(next(block for block in blocks(page, heading) if text in block))


def replaced(block: str, old: str, new: str) -> str:
    assert old in block, f"the manual's block no longer has {old!r}: {block}"
    return block.replace(old, new)


def refuse(host: Host, command: str, exit_status: int, reason: str) -> None:
    result = host.attempt(command)
    print(f"{host.name}$ {command}\n{result.stdout}{result.stderr}", end="")
    assert result.returncode == exit_status and reason in result.stderr, f"`{command}` did not exit with {exit_status} and {reason!r}"


def ask(host: Host, command: str) -> Any:
    """The JSON output of a command. It prints none while the host's sentinel restarts."""

    def output() -> str:
        result = host.attempt(f"vedette {command} --json")
        if not result.stdout:
            print(f"{host.name}$ vedette {command} --json\n{result.stderr}", end="")
        return str(result.stdout)

    return json.loads(output() or wait_until(f"the sentinel of {host.name} answers", output, DEADLINE_S, POLL_S))


class Site:
    def __init__(self, fleet: SystemdFleet) -> None:
        self.fleet, self.model, self.gaps = fleet, Model(), Gaps()
        self.logins = Logins("", "", "")
        # The host whose home directory has the folder vedette-fleet.
        self.operator: Host = fleet.hosts[0]
        self.server_port = SERVER_PORT
        self.highest_number = len(fleet.hosts)

    @property
    def hosts(self) -> list[Host]:
        return list(self.fleet.hosts)

    def others(self, *hosts: Host) -> list[Host]:
        return [host for host in self.hosts if host not in hosts]

    def adapt(self, block: str) -> str:
        """Puts the current hosts into a block of the manual, and shortens its polling."""
        addresses = [host.address for host in self.hosts]
        block = re.sub(r"10\.0\.0\.1([ ,])10\.0\.0\.2[ ,]10\.0\.0\.3", lambda found: found[1].join(addresses), block)
        return block.replace("do sleep 5; done", f"do sleep {POLL_S}; done")

    def status(self, host: Host | None = None) -> Json:
        return dict(ask(host or self.operator, "status"))

    def master(self, asked: Host | None = None) -> Host:
        return host_at(self.fleet, self.status(asked)["groups"][0]["master"]["address"])

    def leader(self) -> Host:
        def leaders() -> list[str]:
            return [peer["address"] for peer in ask(self.operator, "peer list") if peer["leader"]]

        return host_at(self.fleet, (leaders() or wait_until("a leader is elected", leaders, DEADLINE_S, POLL_S))[0])

    def problems(self, status: Json) -> list[Json]:
        """Those that make the status fail, except for an expected gap of the archive."""
        failing = [it for it in status["problems"] if it["severity"] != "notice" or it.get("silenced")]
        return [problem for problem in failing if not self.gaps.explain(problem["evidence"])]

    def lists(self, kind: str) -> bool:
        """Whether the status has a problem of this kind, which may be a notice."""
        return any(problem["kind"] == kind for problem in self.status()["problems"])

    def processes(self) -> list[str]:
        return [host.run(f"systemctl show --property Id,MainPID {UNITS} | sort", quiet=True) for host in self.hosts]

    def is_healthy(self) -> bool:
        def has_only_a_gap(status: Json) -> bool:
            return any(self.gaps.explain(problem["evidence"]) for problem in status["problems"]) and not self.problems(status)

        return all(host.succeeds("vedette status") or has_only_a_gap(self.status(host)) for host in self.hosts)

    def wait_until_healthy(self, seconds: float = DEADLINE_S) -> None:
        wait_until("every host prints Healthy", self.is_healthy, seconds, POLL_S)

    def connect(self, address: str, port: int, timeout: float = TIMEOUT_S) -> Connection:
        logins = self.logins
        password = logins.sentinel_password if port == SENTINEL_PORT else logins.data_password
        return Connection((address, port), timeout, password, trusting(logins.ca))

    def call(self, host: Host, *words: object, port: int | None = None) -> Any:
        with contextlib.closing(self.connect(host.address, port or self.server_port)) as connection:
            return connection.call(*words)

    def write(self, *words: object) -> Any:
        """Sends a command to the master, and waits until every replica has it."""
        with contextlib.closing(self.connect(self.master().address, self.server_port)) as connection:
            reply, replicas = connection.call(*words), len(self.hosts) - 1
            assert connection.call("WAIT", replicas, TIMEOUT_S * 500) >= replicas, f"not every replica confirmed {words[0]}"
            return reply
