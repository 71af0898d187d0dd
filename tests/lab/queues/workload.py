"""The producers and workers of both job libraries, and the records that they keep in files outside the data servers."""

import collections
import json
import os
import signal
from dataclasses import dataclass

from tests.lab.chaos.fleets import ROOT, Fleet
from tests.lab.machines import Machine
from tests.lab.fleet import GROUP, PASSWORD
from tests.lab.resp import Connection

HERE = os.path.dirname(os.path.abspath(__file__))
VENV = os.path.join(ROOT, "target", "venv", "bin")
NODE_MODULES = os.path.join(ROOT, "target", "node", "node_modules")


@dataclass(frozen=True)
class Library:
    title: str
    producer: list[str]
    worker: list[str]
    # Of each producer.
    jobs_per_second: int
    # The commands that count the jobs which are waiting (first), running, or due to be recovered by the library.
    pending_counts: list[tuple[str, str]]
    # The key prefix of a job's hash, and the field of it that contains the job's name.
    job_prefix: str
    name_field: str


LIBRARIES = {
    "bullmq": Library(
        title="BullMQ",
        producer=["node", os.path.join(HERE, "bullmq_app.js"), "producer"],
        worker=["node", os.path.join(HERE, "bullmq_app.js"), "worker"],
        jobs_per_second=5,
        pending_counts=[("LLEN", "bull:work:wait"), ("LLEN", "bull:work:active")],
        job_prefix="bull:work:",
        name_field="name",
    ),
    "rq": Library(
        title="RQ",
        producer=[os.path.join(VENV, "python"), os.path.join(HERE, "rq_app.py")],
        # SimpleWorker does not fork for each job, which saves most of the CPU time. The intervals default to 7 and 10 minutes.
        worker=[os.path.join(VENV, "rq"), "worker", "work", "--config", "rq_app", "--worker-class", "rq.worker.SimpleWorker",
                "--worker-ttl", "20", "--maintenance-interval", "30", "--quiet"],
        jobs_per_second=2,
        pending_counts=[("LLEN", "rq:queue:work"), ("LLEN", "rq:queue:work:intermediate"), ("ZCARD", "rq:wip:work")],
        job_prefix="rq:job:",
        name_field="description",
    ),
}


@dataclass(frozen=True)
class Job:
    """An acknowledged enqueue. `name` is unique; BullMQ reuses an `id` when a failover has lost the counter's increment."""

    name: str
    id: str
    acknowledged_at: float


class Workload:
    """For each library, a producer on both client machines and a worker on the second."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.worker_machine: Machine = fleet.clients[1]
        self.worker_exits: collections.Counter[str] = collections.Counter()
        self.producing = False
        config = {
            "sentinels": [fleet.address(machine) for machine in fleet.sentinels],
            "group": GROUP,
            "password": PASSWORD,
            "records": fleet.lab.dir,
        }
        self.environment = ["env", f"QUEUES_CONFIG={json.dumps(config)}", f"NODE_PATH={NODE_MODULES}", f"PYTHONPATH={HERE}"]

    def start(self) -> None:
        for key, library in LIBRARIES.items():
            self.start_worker(key)
            for machine in self.fleet.clients:
                argv = [*self.environment, *library.producer, machine.name, str(library.jobs_per_second)]
                machine.spawn(f"{key}-producer-{machine.name}", argv)
        self.producing = True

    def start_worker(self, key: str) -> None:
        self.worker_machine.spawn(f"{key}-worker", self.environment + LIBRARIES[key].worker)

    def supervise(self) -> None:
        """Counts the workers that have exited, and restarts them as a process manager does."""
        for key in LIBRARIES:
            if self.worker_machine.processes[f"{key}-worker"].poll() is not None:
                self.worker_exits[key] += 1
                self.start_worker(key)
            for machine in self.fleet.clients:
                name = f"{key}-producer-{machine.name}"
                if self.producing and machine.processes[name].poll() is not None:
                    raise RuntimeError(f"{name} has exited; see {name}.log")

    def stop_producers(self) -> None:
        self.producing = False
        for key in LIBRARIES:
            for machine in self.fleet.clients:
                process = machine.processes[f"{key}-producer-{machine.name}"]
                process.send_signal(signal.SIGKILL)
                process.wait()

    def record_sizes(self) -> dict[str, int]:
        """The size of each record file, which grows while its producer or worker makes progress."""
        suffixes = ["ran", *(f"acknowledged.{machine.name}" for machine in self.fleet.clients)]
        paths = {f"{key}.{suffix}": self.path(key, suffix) for key in LIBRARIES for suffix in suffixes}
        return {name: os.path.getsize(path) if os.path.exists(path) else 0 for name, path in paths.items()}

    def path(self, key: str, suffix: str) -> str:
        return os.path.join(self.fleet.lab.dir, f"{key}.{suffix}")

    def acknowledged(self, key: str) -> list[Job]:
        jobs = []
        for machine in self.fleet.clients:
            with open(self.path(key, f"acknowledged.{machine.name}")) as file:
                jobs += [Job(name, job_id, float(at)) for name, job_id, at in map(str.split, file)]
        return jobs

    def runs(self, key: str) -> collections.Counter[str]:
        with open(self.path(key, "ran")) as file:
            return collections.Counter(file.read().split())

    def not_run(self, key: str) -> list[Job]:
        runs = self.runs(key)
        return [job for job in self.acknowledged(key) if job.name not in runs]


def pending_count(master: Connection, library: Library) -> int:
    return sum(master.call(*command) for command in library.pending_counts)


def is_stored(master: Connection, library: Library, job: Job) -> bool:
    # RQ's description has the form `rq_app.job('c1-7')`.
    return job.name in (master.call("HGET", library.job_prefix + job.id, library.name_field) or "").split("'")
