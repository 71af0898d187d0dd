"""BullMQ and RQ with the settings under which they recover an interrupted job. A job that never runs is then the servers' fault.

With default settings, a library can lose a job that the servers have kept, for example if the reply that delivers it is lost.
"""

import collections
import re

from tests.lab.machines import Machine
from tests.lab.resp import Connection
from tests.lab.workers.workload import BUSY, PRODUCER, Library, Workload, roles

SECOND_PRODUCER = "second-producer"
# An RQ worker that loses its connection during maintenance leaves a lock for 899 s. Recovery then takes up to 3 minutes more.
REDELIVERY_S = 1200
# RQ recovers a job only if its worker has one queue.
DURABLE_LIBRARIES = {
    name: Library(*roles(file, "durable-"), event_interval_ms=interval_ms, redelivery_s=REDELIVERY_S, queues=(BUSY,))
    for name, file, interval_ms in (("bullmq-durable", "bullmq.js", 200), ("rq-durable", "rq_jobs.py", 500))
}
# The keys of the jobs that have not finished, and the field that ends with the job's number.
# The key does not identify a job, because BullMQ reuses an ID when a failover has lost the counter's increment.
STORED_JOBS = {"bullmq-durable": (f"bull:{BUSY}:[0-9]*", "name"), "rq-durable": ("rq:job:*", "description")}


class DurableWorkload(Workload):
    """A second producer runs on another machine, so that a partition can leave one on each side."""

    libraries = DURABLE_LIBRARIES

    def __init__(self, name: str, machines: list[Machine], environment: list[str]) -> None:
        super().__init__(name, machines[0], environment)
        self.second_machine = machines[1]
        self.stored: set[int] = set()

    def start_all(self) -> None:
        super().start_all()
        command = self.launcher + self.library.producer
        self.processes[SECOND_PRODUCER] = self.second_machine.spawn(f"{self.name}-{SECOND_PRODUCER}", command, own_group=True)

    def send_job(self, producer: str, queue: str) -> None:
        super().send_job(producer, queue)
        super().send_job(SECOND_PRODUCER, queue)

    def has_recovered(self) -> bool:
        for role in (PRODUCER, SECOND_PRODUCER):
            if self.processes[role].poll() is not None:
                raise RuntimeError(f"{self.name}-{role} has exited; see its log")
        return super().has_recovered()

    def is_ready_for_event(self) -> bool:
        """Whether both producers write again and have answered every job, so that no acknowledgement comes after the count."""
        acknowledged, refused = ({int(fields[0]) for fields in self.journal.lines[kind]} for kind in ("ack", "error"))
        if len(acknowledged | refused) < len(self.jobs):
            return False
        if not refused.isdisjoint(range(len(self.jobs))[-2:]):
            self.begin_probe()
        return not self.unproven

    def may_redeliver(self, waited_s: float, master: Connection) -> bool:
        pattern, field = STORED_JOBS[self.name]
        master.call("SELECT", self.database)
        names = (master.call("HGET", key, field) for key in master.call("KEYS", pattern) if master.call("TYPE", key) == "hash")
        self.stored = {int(re.findall(r"\d+", name)[-1]) for name in names if name}
        # A worker can still exit, and must be replaced to recover its jobs.
        return waited_s < self.library.redelivery_s and (not self.has_recovered() or bool(self.stuck()))

    def stuck(self) -> list[int]:
        """The acknowledged jobs that are on the master, but have not run."""
        return [number for number, runs in self.runs().items() if not runs and number in self.stored]

    def counts(self) -> dict[int, collections.Counter[str]]:
        counts = super().counts()
        for number in self.stuck():
            counts[self.jobs[number][0]].update(stuck=1, lost=-1)
        return counts
