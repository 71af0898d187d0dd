"""Starts the applications, and compares their journals with what the servers hold.

Each application gets its role as an argument, and PROOF_HOST, PROOF_PORT, PROOF_PASSWORD and PROOF_JOURNAL. It stops writing
once the file PROOF_STOP exists. The lines of a journal are:

    ack ID [KEY LENGTH]   a write was acknowledged; for RPUSH, with its reply
    ack KEY VALUE MS      the same for INCR, with its reply and its duration
    got ID                a job ran, or a message arrived
    error TEXT            a call failed
    closed                an established connection was lost
    stopped               the last write has returned

The applications in ../recipes are Sentinel clients if PROOF_GROUP is set. PROOF_HOST then lists the sentinels, separated by commas.
With PROOF_CA and PROOF_SENTINEL_PASSWORD, those for Node.js use TLS and log in to the sentinels.
They use the database PROOF_DATABASE, and a job takes PROOF_JOB_MS. In the role `producer`, they enqueue a job for each line
`QUEUE ID` on standard input, and record `ack ID` or `error ID TEXT`.
"""

import collections
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.lab.proxy.proof.deployments import PROXY_PORT, Deployment
from tests.lab.fleet import PASSWORD
from tests.lab.programs import ROOT
from tests.lab.resp import Connection

HERE = os.path.dirname(os.path.abspath(__file__))
PYTHON = [os.path.join(ROOT, "target", "venv", "bin", "python"), os.path.join(HERE, "python_apps.py")]
NODE = ["node", os.path.join(HERE, "node_apps.js")]
# The processes of each application.
PLAIN = {"redis-py": [[*PYTHON, "plain"]], "ioredis": [[*NODE, "plain"]], "redis-rb": [["ruby", os.path.join(HERE, "plain.rb")]]}
# A cluster closes a subscriber whose shard changes master, and the queues need the key prefixes of ../recipes there.
GROUP_ONLY = {"BullMQ": [[*NODE, "bullmq"]], "RQ": [[*PYTHON, "producer"], [*PYTHON, "worker"]], "subscriber": [[*NODE, "pubsub"]]}


@dataclass
class Counts:
    acknowledged: int
    errors: int
    closed: int
    lost: int
    doubled: int
    wrong_replies: int


class Journal:
    def __init__(self, path: Path) -> None:
        path.touch()
        self.path, self.position = path, 0
        self.lines: dict[str, list[list[str]]] = collections.defaultdict(list)

    def read_new_lines(self) -> None:
        with self.path.open("rb") as file:
            file.seek(self.position)
            for line in file.read().split(b"\n")[:-1]:
                self.position += len(line) + 1
                kind, *fields = line.decode().split()
                self.lines[kind].append(fields)


class Application:
    def __init__(self, deployment: Deployment, name: str, commands: list[list[str]]) -> None:
        self.name, self.commands, self.machine = name, commands, deployment.proxy
        self.journal, self.stop_file = Journal(Path(deployment.lab.dir, f"{name}.journal")), Path(deployment.lab.dir, f"{name}.stop")
        self.lines = self.journal.lines

    def supervise(self) -> None:
        """Starts the processes, restarts them as a process manager does, and reads the journal's new lines."""
        environment = [
            *("env", f"PROOF_HOST={self.machine.ip}", f"PROOF_PORT={PROXY_PORT}", f"PROOF_PASSWORD={PASSWORD}"),
            *(f"PROOF_JOURNAL={self.journal.path}", f"PROOF_STOP={self.stop_file}", f"NODE_PATH={ROOT}/target/node/node_modules"),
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

    def __init__(self, deployment: Deployment, applications: list[Application]) -> None:
        self.deployment, self.lab, self.applications = deployment, deployment.lab, applications

    def wait_for(self, what: str, condition: Callable[[], object], seconds: int = 180) -> object:
        deadline = time.monotonic() + seconds
        while not (result := condition()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {seconds} s: {what}")
            time.sleep(0.2)
            for application in self.applications:
                application.supervise()
        return result
