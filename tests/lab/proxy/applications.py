"""Starts the applications beside a proxy, and compares their journals with what the servers hold."""

import collections
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.lab.apps.libraries import Journal, application
from tests.lab.fleet import PASSWORD
from tests.lab.programs import TARGET
from tests.lab.proxy.fleets import PROXY_PORT, ProxiedFleet
from tests.lab.resp import Connection

# The Rust tests' libraries, which tests/support/requirements installs. The recipes replace them with those of tests/lab/apps.
PYTHON, NODE_MODULES = os.path.join(TARGET, "venv", "bin", "python"), os.path.join(TARGET, "node", "node_modules")
REDIS_PY, RQ, IOREDIS = (application(file, python=PYTHON) for file in ("redis_py.py", "rq_jobs.py", "ioredis.js"))
# The processes of each application.
PLAIN = {"redis-py": [[*REDIS_PY, "plain"]], "ioredis": [[*IOREDIS, "plain"]], "redis-rb": [application("redis_rb.rb", "plain")]}
# A cluster closes a subscriber whose shard changes master, and the queues need the key prefixes of recipes.py there.
GROUP_ONLY = {
    "BullMQ": [application("bullmq.js", "observed")],
    "RQ": [[*RQ, "observed-producer"], [*RQ, "observed-worker"]],
    "subscriber": [[*IOREDIS, "pubsub"]],
}


@dataclass
class Counts:
    acknowledged: int
    errors: int
    closed: int
    lost: int
    doubled: int
    wrong_replies: int


class Application:
    def __init__(self, fleet: ProxiedFleet, name: str, commands: list[list[str]]) -> None:
        self.name, self.commands, self.machine = name, commands, fleet.proxy
        self.journal, self.stop_file = Journal(Path(fleet.lab.dir, f"{name}.journal")), Path(fleet.lab.dir, f"{name}.stop")
        self.lines = self.journal.lines

    def supervise(self) -> None:
        """Starts the processes, restarts them as a process manager does, and reads the journal's new lines."""
        environment = [
            *("env", f"PROOF_HOST={self.machine.ip}", f"PROOF_PORT={PROXY_PORT}", f"PROOF_PASSWORD={PASSWORD}"),
            *(f"PROOF_JOURNAL={self.journal.path}", f"PROOF_STOP={self.stop_file}", f"NODE_PATH={NODE_MODULES}"),
        ]
        for number, command in enumerate(self.commands):
            name = f"{self.name}-{number}"
            process = self.machine.processes.get(name)
            if process is None or process.poll() is not None:
                if process:
                    self.lines["error"].append([name, "has exited"])
                self.machine.spawn(name, environment + command, own_group=True)
        self.journal.read_new_lines()

    def is_drained(self) -> bool:
        return self.name in PLAIN or {ack[0] for ack in self.lines["ack"]} <= {got[0] for got in self.lines["got"]}

    def count(self, connection: Connection) -> Counts:
        acks, wrong = self.lines["ack"], 0
        effects = collections.Counter(got[0] for got in self.lines["got"])
        if self.name in PLAIN:
            lists = {key: connection.call("LRANGE", key, 0, -1) for key in {ack[1] for ack in acks}}
            effects.update(item for items in lists.values() for item in items)
            wrong = sum(item in effects and lists[key][int(length) - 1 : int(length)] != [item] for item, key, length in acks)
        lost, doubled = sum(ack[0] not in effects for ack in acks), sum(times > 1 for times in effects.values())
        return Counts(len(acks), len(self.lines["error"]), len(self.lines["closed"]), lost, doubled, wrong)


class Supervisor:
    """Keeps the applications running while a trial waits."""

    def __init__(self, fleet: ProxiedFleet, applications: list[Application]) -> None:
        self.fleet, self.lab, self.applications = fleet, fleet.lab, applications

    def wait_for(self, what: str, condition: Callable[[], object], seconds: int = 180) -> object:
        deadline = time.monotonic() + seconds
        while not (result := condition()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {seconds} s: {what}")
            time.sleep(0.2)
            for each in self.applications:
                each.supervise()
        return result
