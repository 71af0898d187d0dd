"""An operator who knows nothing about an incident, and does only what `vedette status` prints."""

import re
import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass

from tests.lab.hosts import Host, wait_until
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import DEADLINE_S, POLL_S, Json
from tests.lab.soak.history import AtRisk

START, REPAIR_NETWORK, REPAIR_DISK = "start", "repair-network", "repair-disk"
ADDRESS = re.compile(r"\b10\.0\.0\.\d+\b")
BGSAVE = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli --tls --cacert /etc/vedette/tls/ca.crt BGSAVE"
# How long the operator waits for the fleet before a step that can lose data.
PATIENCE_S = 30


@dataclass
class Fault:
    """It ends only when a remedy names one of its hosts and its action."""

    hosts: list[Host]
    action: str
    repair: Callable[[], object]


def named_addresses(status: Json, problem: Json, step: Json) -> set[str]:
    named = step.get("servers") or ADDRESS.findall(step["text"]) or problem.get("servers") or ADDRESS.findall(problem["evidence"])
    if not named and problem["kind"] == "no-majority":
        named = [peer["address"] for peer in status["peers"] if not peer["connected"] or peer["down"]]
    return {address.partition(":")[0] for address in named}


class Operator:
    def __init__(self, context: Context, faults: list[Fault], asked: Host) -> None:
        self._context, self._faults, self._asked = context, faults, asked
        self._acted_at = time.monotonic()

    def _take(self, status: Json, problem: Json, step: Json) -> bool:
        """Takes the step if it applies."""
        context, addresses = self._context, named_addresses(status, problem, step)
        hosts = [host for host in context.site.hosts if host.address in addresses]
        if faults := [fault for fault in self._faults if fault.action == step["action"] and set(fault.hosts) & set(hosts)]:
            for fault in faults:
                fault.repair()
                self._faults.remove(fault)
                if context.installation.is_stock and "BGSAVE" in problem["remedy"]:
                    fault.hosts[0].attempt(BGSAVE)
            return True
        if self._faults:
            return False
        if step["action"] == START:
            # systemd gives up on a stock server that keeps exiting, as on a full disk.
            unit = context.installation.server_unit
            return any(host.succeeds(f"systemctl is-failed {unit}; systemctl reset-failed {unit}; systemctl start {unit}") for host in hosts)
        commands = step.get("commands", [])
        is_acknowledgement = any(command[0] == "acknowledge" for command in commands)
        may_force = context.expected.at_risk is AtRisk.CONFIRMED and time.monotonic() > self._acted_at + PATIENCE_S
        if is_acknowledgement or (step["action"] == "force" and may_force and context.installation.is_stock):
            self._asked.run("\n".join(shlex.join(["vedette", *command]) for command in commands))
            return True
        return False

    def _is_done(self) -> bool:
        status = self._context.site.status(self._asked)
        problems = self._context.site.problems(status)
        for problem in problems:
            for step in problem.get("steps", []):
                if self._take(status, problem, step):
                    print(f"remedy of {problem['kind']}: {step['text']}")
                    self._acted_at = time.monotonic()
                    return False
        return not problems and not self._faults and self._context.site.is_healthy()

    def follow(self) -> None:
        wait_until("the printed remedies lead to Healthy", self._is_done, DEADLINE_S, POLL_S)
