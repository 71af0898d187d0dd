"""One producer, a busy worker and an idle worker of each library, and what became of them and of their jobs."""

import base64
import collections
import contextlib
import json
import resource
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from tests.lab.apps.libraries import (
    LAUNCHER,
    PYTHON,
    PYTHON_CELERY_5_5,
    Journal,
    application,
    kill,
    sidekiq_worker,
)
from tests.lab.machines import Machine
from tests.lab.resp import Connection

PRODUCER, BUSY, IDLE = "producer", "busy", "idle"
# A process counts as hung after this long without progress on a healthy group.
HANG_S = 40
# The same for a process that has just started.
START_S = 120


@dataclass(frozen=True)
class Library:
    producer: list[str]
    # `{}` stands for the queue.
    worker: list[str]
    job_ms: int = 50
    # The interval between jobs during an event. It is constant, because each system disconnects its clients at another moment.
    event_interval_ms: int = 100
    # The interval between the jobs that test a worker after an event.
    probe_interval_ms: int = 1000
    # How long the jobs that are missing after the last event may take. Most libraries have run all earlier jobs before the probe.
    redelivery_s: int = 3
    # Each has one worker, whose role has the same name.
    queues: tuple[str, ...] = (BUSY, IDLE)
    # Reads the jobs that the library will deliver again, but only long after the run has ended.
    unacknowledged: Callable[[Connection], set[int]] = lambda _: set()


def unacknowledged_tasks(database: Connection) -> set[int]:
    """Celery delivers these again after its visibility timeout of an hour."""
    messages = (json.loads(entry)[0] for entry in database.call("HVALS", "unacked"))
    return {json.loads(base64.b64decode(message["body"]))[0][0] for message in messages}


def roles(file: str, prefix: str = "", python: str = PYTHON) -> tuple[list[str], list[str]]:
    return application(file, f"{prefix}producer", python=python), application(file, f"{prefix}worker", "{}", python=python)


def celery(python: str) -> Library:
    return Library(*roles("celery_jobs.py", python=python), job_ms=25, unacknowledged=unacknowledged_tasks)


LIBRARIES = {
    "celery": celery(PYTHON),
    # An idle worker of this version exits on error replies that later versions survive.
    "celery-5.5": replace(celery(PYTHON_CELERY_5_5), queues=(IDLE,)),
    # RQ forks for each job, so it gets fewer.
    "rq": Library(*roles("rq_jobs.py"), job_ms=200, event_interval_ms=500, probe_interval_ms=2000),
    "sidekiq": Library(application("sidekiq_jobs.rb", PRODUCER), sidekiq_worker("--concurrency=1", "--queue={}")),
    # BullMQ needs up to a minute to recover a stalled job.
    "bullmq": Library(*roles("bullmq.js"), redelivery_s=65),
    "socket.io": Library(*roles("socket_io.js")),
}


def abort(process: subprocess.Popen) -> None:
    """Python and Ruby then log their stacks, which show whether the process waited for a reply."""
    with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
        resource.prlimit(process.pid, resource.RLIMIT_CORE, (0, 0))
        process.send_signal(signal.SIGABRT)
        process.wait(2)


class Workload:
    """The processes of one library. Everything is counted for the event during which it happened, or its job was sent."""

    libraries = LIBRARIES

    def __init__(self, name: str, machine: Machine, environment: list[str]) -> None:
        self.name, self.library, self.machine = name, self.libraries[name], machine
        self.database = list(self.libraries).index(name)
        self.journal = Journal(Path(machine.lab.dir, f"{name}.journal"))
        variables = {"JOURNAL": self.journal.path, "DATABASE": self.database, "JOB_MS": self.library.job_ms}
        self.launcher = [*LAUNCHER, "PYTHONFAULTHANDLER=1", *environment, *(f"PROOF_{key}={value}" for key, value in variables.items())]
        self.processes: dict[str, subprocess.Popen] = {}
        # The number of the current event, from 1.
        self.event = 0
        # From the start of an event until the group is healthy again.
        self.in_event = False
        # The event and the queue of each job, by its number.
        self.jobs: list[tuple[int, str]] = []
        # The event, the role and `exits` or `hangs`.
        self.failures: list[tuple[int, str, str]] = []
        self.sent_at = dict.fromkeys(self.library.queues, 0.0)
        # The queues that have yet to run a job from number `first_probe` on.
        self.unproven: set[str] = set()
        self.first_probe, self.hangs_at = 0, 0.0
        self.unacknowledged: set[int] = set()

    def start(self, role: str) -> None:
        command = self.library.producer if role == PRODUCER else [word.replace("{}", role) for word in self.library.worker]
        self.processes[role] = self.machine.spawn(f"{self.name}-{role}", self.launcher + command, own_group=True)
        self.hangs_at = time.monotonic() + START_S

    def start_all(self) -> None:
        for role in (PRODUCER, *self.library.queues):
            self.start(role)

    def stop(self) -> None:
        for process in self.processes.values():
            kill(process)

    def send_due_jobs(self) -> None:
        now = time.monotonic()
        for queue in {BUSY}.intersection(self.library.queues) if self.in_event else self.unproven:
            interval_ms = self.library.event_interval_ms if self.in_event else self.library.probe_interval_ms
            if now >= self.sent_at[queue] + interval_ms / 1000:
                self.sent_at[queue] = now
                self.send_job(PRODUCER, queue)

    def send_job(self, producer: str, queue: str) -> None:
        # A producer that has exited is replaced after the event.
        with contextlib.suppress(BrokenPipeError):
            self.processes[producer].stdin.raw.write(f"{queue} {len(self.jobs)}\n".encode())
        self.jobs.append((self.event, queue))

    def begin_event(self, number: int) -> None:
        self.event, self.in_event = number, True

    def begin_probe(self) -> None:
        self.in_event = False
        self.unproven, self.first_probe = set(self.library.queues), len(self.jobs)
        self.postpone_hang()

    def postpone_hang(self) -> None:
        self.hangs_at = max(self.hangs_at, time.monotonic() + HANG_S)

    def probed_queues(self, kind: str) -> set[str]:
        numbers = (int(fields[0]) for fields in self.journal.lines[kind])
        return {self.jobs[number][1] for number in numbers if number >= self.first_probe}

    def has_recovered(self) -> bool:
        """Whether every worker has run a new job. Replaces the processes that have exited or hang."""
        runs = self.journal.lines["got"]
        known = len(runs)
        self.journal.read_new_lines()
        # A worker that is still running older jobs does not hang, and further jobs would only lengthen its queue.
        for queue in self.unproven.intersection(self.jobs[int(fields[0])][1] for fields in runs[known:]):
            self.sent_at[queue] = time.monotonic()
            self.postpone_hang()
        self.unproven -= self.probed_queues("got")
        failed = {role: "exits" for role, process in self.processes.items() if process.poll() is not None}
        if not failed and self.unproven and time.monotonic() > self.hangs_at:
            failed = dict.fromkeys(self.unproven if self.probed_queues("ack") else [PRODUCER], "hangs")
        for role, measure in failed.items():
            self.failures.append((self.event, role, measure))
            if measure == "hangs":
                abort(self.processes[role])
            kill(self.processes[role])
            with Path(self.machine.lab.dir, f"{self.name}-{role}.log").open("a") as log:
                print(f"== {time.strftime('%T')} event {self.event}: the process above {measure}", file=log)
            self.start(role)
            self.begin_probe()
        if self.unproven:
            return False
        self.hangs_at = 0.0
        return self.is_ready_for_event()

    def is_ready_for_event(self) -> bool:
        """Whether the idle worker is idle again."""
        last = max(number for number, (_, queue) in enumerate(self.jobs) if queue == IDLE)
        # The limit is for a job that was lost.
        return [str(last)] in self.journal.lines["got"] or time.monotonic() > self.sent_at[IDLE] + 10

    def runs(self) -> dict[int, int]:
        """How often each job has run that was acknowledged or has run."""
        self.journal.read_new_lines()
        lines = self.journal.lines
        return {int(fields[0]): 0 for fields in lines["ack"]} | collections.Counter(int(fields[0]) for fields in lines["got"])

    def may_redeliver(self, waited_s: float, _master: Connection) -> bool:
        return waited_s < self.library.redelivery_s and not all(self.runs().values())

    def read_unacknowledged(self, master: Connection) -> None:
        master.call("SELECT", self.database)
        self.unacknowledged = self.library.unacknowledged(master)

    def counts(self) -> dict[int, collections.Counter[str]]:
        """The measures of each event."""
        counts = collections.defaultdict(collections.Counter)
        for event, role, measure in self.failures:
            counts[event][measure] += 1
            counts[event]["idle exits"] += measure == "exits" and role != BUSY
        for number, runs in self.runs().items():
            # If a master loses the acknowledgement of a job that has run, the job runs again later.
            repeats = runs > 1 or (runs == 1 and number in self.unacknowledged)
            counts[self.jobs[number][0]].update(jobs=1, lost=int(runs == 0), repeated=int(repeats))
        for number, *_ in self.journal.lines["error"]:
            counts[self.jobs[int(number)][0]]["refused"] += 1
        return counts
