"""Takes one fleet and its workers through a series of events."""

import contextlib
import random
import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from tests.lab.chaos.fleets import ChaosFleet
from tests.lab.fleet import GROUP, PASSWORD, SENTINEL_PORT
from tests.lab.machines import Lab, Machine
from tests.lab.resp import Connection, ReplyError
from tests.lab.workers.durable import DURABLE_LIBRARIES, DurableWorkload
from tests.lab.workers.proxy_service import PORT, WAIT_S, ProxyService
from tests.lab.workers.workload import Workload

STEP_TIMEOUT_S = 180
# The busy workers' jobs start this long before an event. A fixed time would always meet the same step of a job.
LEAD_S = (0.3, 0.8)
# The time that a crash or a partition lasts after the new master is published.
FAULT_TAIL_S = 1
OUTAGE_S = WAIT_S + 5
# The time for a worker to acknowledge the last job.
ACKNOWLEDGEMENT_S = 3


@dataclass(frozen=True)
class Deployment:
    # One of fleet.SYSTEMS.
    system: str
    server_arguments: tuple[str, ...] = ()
    # The number of fleets that share the rounds.
    fleets: int = 1
    # With a mode, the applications are standalone clients of a proxy on their machine.
    proxy_mode: str | None = None
    durability: str = "async"

    def connect(self, fleet: ChaosFleet) -> list[str]:
        """Returns the variables with which the applications find the master."""
        if self.proxy_mode:
            return [f"PROOF_HOST={fleet.clients[0].ip}", f"PROOF_PORT={PORT}", f"PROOF_PASSWORD={PASSWORD}"]
        hosts = ",".join(sentinel.ip for sentinel in fleet.sentinels)
        return [f"PROOF_HOST={hosts}", f"PROOF_PORT={SENTINEL_PORT}", f"PROOF_GROUP={GROUP}", f"PROOF_PASSWORD={PASSWORD}"]


BASELINE = "redis-sentinel"
SYNC, CONTROL = "sync", "redis-min-replicas"
DEPLOYMENTS = {
    "bundled": Deployment("vedette"),
    "stock": Deployment("vedette+redis"),
    "transparent": Deployment("vedette", proxy_mode="transparent"),
    "relay": Deployment("vedette", proxy_mode="relay"),
    # Redis' default, because workers exit on NOREPLICAS, which would make the comparison easier to pass.
    # Redis Sentinel takes 10 s to demote a former master, so one fleet would double the duration of the run.
    BASELINE: Deployment("redis-sentinel", ("--min-replicas-to-write", "0"), fleets=2),
    SYNC: Deployment("vedette", durability="sync"),
    "async": Deployment("vedette"),
    # ChaosFleet sets min-replicas-to-write 1 and min-replicas-max-lag 10, as Redis' documentation recommends.
    CONTROL: Deployment("redis-sentinel"),
}


class Trial:
    def __init__(self, lab: Lab, title: str, deployment: Deployment, seed: int) -> None:
        self.lab, self.title, self.deployment, self.seed = lab, title, deployment, seed
        # The default threshold of 64 MB is larger than the disks of these machines.
        self.fleet = ChaosFleet(lab, deployment.system, directives=["auto-aof-rewrite-min-size 8mb"])
        self.fleet.data_arguments, self.fleet.durability = deployment.server_arguments, deployment.durability
        self.proxy = ProxyService(self.fleet, deployment.proxy_mode) if deployment.proxy_mode else None
        self.workloads: list[Workload] = []
        # Guards the workloads, whose jobs another thread sends so that the rate does not depend on the steps of an event.
        self.lock, self.ended = threading.Lock(), threading.Event()
        self.round = 0
        self.finished_events: list[str] = []

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {STEP_TIMEOUT_S} s: {what}")
            time.sleep(0.5)

    def send_jobs(self) -> None:
        while not self.ended.is_set():
            with self.lock:
                for workload in self.workloads:
                    workload.send_due_jobs()
            time.sleep(0.02)

    def is_replaced(self, master: Machine) -> bool:
        return sum(not address.startswith(f"{master.ip}:") for _, address, _ in self.fleet.published()) >= 2

    def wait_for_failover(self, master: Machine) -> None:
        self.wait_for("two sentinels publish a new master", lambda: self.is_replaced(master))
        time.sleep(FAULT_TAIL_S)

    def switchover(self, master: Machine) -> None:
        def attempt() -> bool:
            accepted = self.fleet.ask_sentinel(self.fleet.sentinels[0], "FAILOVER", GROUP, timeout=10) == "OK"
            # A switchover can be refused or rolled back.
            deadline = time.monotonic() + (15 if accepted else 2)
            self.wait_for("the switchover ends", lambda: self.is_replaced(master) or time.monotonic() > deadline)
            return self.is_replaced(master)

        self.wait_for("a switchover succeeds", attempt)

    def restart(self, master: Machine) -> None:
        master.signal(signal.SIGTERM)
        master.processes[master.name].wait(STEP_TIMEOUT_S)
        self.fleet.start_data(master)

    def crash(self, master: Machine) -> None:
        master.signal(signal.SIGKILL)
        self.wait_for_failover(master)
        self.fleet.start_data(master)

    def cut_off(self, master: Machine, clients: list[Machine]) -> None:
        others = [machine for machine in self.fleet.data + self.fleet.sentinels if machine is not master]
        self.lab.cut([master], others + clients)
        self.wait_for_failover(master)
        self.lab.heal()

    def partition(self, master: Machine) -> None:
        self.cut_off(master, self.fleet.clients)

    def split_brain(self, master: Machine) -> None:
        self.cut_off(master, [])

    def minority(self, master: Machine) -> None:
        isolated = [master, self.fleet.sentinels[self.fleet.data.index(master)], self.fleet.clients[1]]
        self.lab.cut(isolated, [machine for machine in self.lab.machines.values() if machine not in isolated])
        self.wait_for_failover(master)
        self.lab.heal()

    def restart_proxy(self, master: Machine, keeps_socket: bool = False) -> None:
        """Without a proxy, the process that stops in front of the clients is the master."""
        if self.proxy:
            self.proxy.restart(keeps_socket)
        else:
            self.restart(master)

    def restart_proxy_with_socket(self, master: Machine) -> None:
        self.restart_proxy(master, keeps_socket=True)

    def outage(self, _: Machine) -> None:
        for server in self.fleet.data:
            server.signal(signal.SIGKILL)
        time.sleep(OUTAGE_S)
        for server in self.fleet.data:
            self.fleet.start_data(server)

    def is_healthy(self) -> bool:
        fleet = self.fleet
        return fleet.converged() and fleet.settled() and (fleet.durability == "async" or fleet.commits_synchronously(fleet.master()))

    def recover(self) -> None:
        """Processes are replaced only on a healthy group, because one that starts during an outage may exit again at once."""

        def workers_run() -> bool:
            with self.lock:
                waiting = [workload for workload in self.workloads if not workload.has_recovered()]
            return not waiting

        self.wait_for("the group has a master and two replicas", self.is_healthy)
        with self.lock:
            for workload in self.workloads:
                workload.begin_probe()
        self.wait_for("every worker runs a new job", workers_run)

    def play(self, number: int, event: str) -> None:
        began = time.monotonic()
        for workload in self.workloads:
            workload.begin_event(number)
        # Whether a worker exits depends on the step of its job, so every deployment gets the same moments.
        time.sleep(random.Random(f"{self.seed} {self.round} {event}").uniform(*LEAD_S))
        EVENTS[event](self, self.fleet.master())
        self.recover()
        self.finished_events.append(event)
        failures = "".join(
            f"; {workload.name} {role} {measure}" for workload in self.workloads for at, role, measure in workload.failures if at == number
        )
        took = time.monotonic() - began
        print(f"{time.strftime('%T')} {self.title}: event {number} ({event}, round {self.round}), {took:.0f} s{failures}", flush=True)

    def connect(self) -> contextlib.closing[Connection]:
        return contextlib.closing(Connection(self.fleet.address(self.fleet.master()), 10, PASSWORD))

    def may_redeliver(self, waited_s: float) -> bool:
        try:
            with self.connect() as master, self.lock:
                waiting = [workload for workload in self.workloads if workload.may_redeliver(waited_s, master)]
        except (OSError, ReplyError):
            # On an overloaded machine, the master can be replaced without a fault.
            self.recover()
            return True
        return bool(waiting)

    def add_workload(self, name: str) -> None:
        environment, clients = self.deployment.connect(self.fleet), self.fleet.clients
        workload = DurableWorkload(name, clients, environment) if name in DURABLE_LIBRARIES else Workload(name, clients[0], environment)
        with self.lock:
            self.workloads.append(workload)
            workload.start_all()

    def run(self, libraries: list[str], schedule: list[tuple[int, str]]) -> None:
        """`schedule` lists rounds and events."""
        self.fleet.start()
        if self.proxy:
            self.proxy.start()
        self.wait_for("the group is healthy and in its durability mode", self.is_healthy)
        threading.Thread(target=self.send_jobs, daemon=True).start()
        try:
            # One library after the other, because the load of starting them all could cause a failover.
            for name in libraries:
                self.add_workload(name)
                self.recover()
            for number, (self.round, event) in enumerate(schedule, 1):
                self.play(number, event)
            ended_at = time.monotonic()
            while self.may_redeliver(time.monotonic() - ended_at):
                time.sleep(1)
            time.sleep(ACKNOWLEDGEMENT_S)
            with self.connect() as master:
                for workload in self.workloads:
                    workload.read_unacknowledged(master)
        finally:
            self.ended.set()
            for workload in self.workloads:
                workload.stop()

    def rows(self) -> list[dict]:
        """The counts of each library in each finished event."""
        counts = {workload.name: workload.counts() for workload in self.workloads}
        return [
            {"library": library, "event": event, "counts": counts[library][number]}
            for library in counts
            for number, event in enumerate(self.finished_events, 1)
        ]


ROLE_EVENTS = {
    "switchover": Trial.switchover,
    "restart": Trial.restart,
    "crash": Trial.crash,
    "partition": Trial.partition,
    "split-brain": Trial.split_brain,
}
PROXY_EVENTS = {"proxy-restart": Trial.restart_proxy, "proxy-restart-systemd": Trial.restart_proxy_with_socket, "outage": Trial.outage}
DURABILITY_EVENTS = {"crash": Trial.crash, "minority": Trial.minority, "split-brain": Trial.split_brain}
EVENTS = ROLE_EVENTS | PROXY_EVENTS | DURABILITY_EVENTS
