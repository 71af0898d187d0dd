"""The hosts of the fleet as an operator and the applications see them."""

import contextlib
import functools
import json
import re
import ssl
from typing import Any

from harness import Fleet, Host, blocks, wait_until
from hosts import host_at
from wire import Connection

from soak.gaps import Gaps
from soak.model import SENTINEL_PORT, SERVER_PORT, Logins, Model

Json = dict[str, Any]
POLL_S = 0.4
TIMEOUT_S = 20


@functools.cache
def trusting(ca: str) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=ca)


def find_block(page: str, heading: str, text: str) -> str:
    """The first block under the heading that contains the text."""
    return str(next(block for block in blocks(page, heading) if text in block))


def replaced(block: str, old: str, new: str) -> str:
    assert old in block, f"the manual's block no longer has {old!r}: {block}"
    return block.replace(old, new)


class Site:
    def __init__(self, fleet: Fleet) -> None:
        self.fleet, self.model, self.gaps = fleet, Model(), Gaps()
        self.logins = Logins("", "", "")
        # The host whose home directory has the folder vedette-fleet.
        self.operator: Host = fleet.hosts[0]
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
        result = (host or self.operator).attempt("vedette status --json")
        assert result.stdout, f"vedette status printed nothing: {result.stderr}"
        return dict(json.loads(result.stdout))

    def master(self, asked: Host | None = None) -> Host:
        return host_at(self.fleet, self.status(asked)["groups"][0]["master"]["address"])

    def leader(self) -> Host:
        peers = json.loads(self.operator.run("vedette peer list --json", quiet=True))
        return host_at(self.fleet, next(peer["address"] for peer in peers if peer["leader"]))

    def problems(self, status: Json) -> list[Json]:
        """Those that make the status fail, except for an expected gap of the archive."""
        failing = [it for it in status["problems"] if it["severity"] != "notice" or it.get("silenced")]
        return [problem for problem in failing if not self.gaps.explain(problem["evidence"])]

    def is_healthy(self) -> bool:
        def has_only_a_gap(status: Json) -> bool:
            return any(self.gaps.explain(problem["evidence"]) for problem in status["problems"]) and not self.problems(status)

        return all(host.succeeds("vedette status") or has_only_a_gap(self.status(host)) for host in self.hosts)

    def wait_until_healthy(self, seconds: float = 60) -> None:
        wait_until("every host prints Healthy", self.is_healthy, seconds, POLL_S)

    def connect(self, address: str, port: int, timeout: float = TIMEOUT_S) -> Connection:
        logins = self.logins
        password = logins.sentinel_password if port == SENTINEL_PORT else logins.data_password
        return Connection((address, port), timeout, password, trusting(logins.ca))

    def call(self, host: Host, *words: object, port: int = SERVER_PORT) -> Any:
        with contextlib.closing(self.connect(host.address, port)) as connection:
            return connection.call(*words)

    def write(self, *words: object) -> Any:
        """Sends a command to the master, and waits until every replica has it."""
        with contextlib.closing(self.connect(self.master().address, SERVER_PORT)) as connection:
            reply, replicas = connection.call(*words), len(self.hosts) - 1
            assert connection.call("WAIT", replicas, TIMEOUT_S * 500) >= replicas, f"not every replica confirmed {words[0]}"
            return reply
