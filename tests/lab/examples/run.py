"""Takes the code blocks of docs/clients.md, word for word, through one fault on a fleet from `vedette init --tls`.

Every library writes in a loop. As a Sentinel client, it also runs the manual's worker and subscriber, which must keep their connections while
they are idle. After the fault, no process may have exited, every writer must write to the master, every worker must get a job, and every
subscriber a message. Applications that start during the fault must work too. Behind the proxy, a writer may see no error.

No time is judged. benches.failover.clients measures the outages.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.lab.cases import Result, in_lab, option_parser, run_cases, select
from tests.lab.examples.applications import (
    LIBRARIES,
    Application,
    install_libraries,
    start_worker_and_subscriber,
    start_writer,
)
from tests.lab.examples.fleet import ManualFleet
from tests.lab.machines import Lab, Machine
from tests.lab.network import require_namespaces
from tests.lab.programs import build_vedette
from tests.lab.resp import wait_for

DEADLINE_S = 60
# Longer than the socket timeouts of the writers' clients, and than node-redis's scanInterval.
IDLE_S = 12
# So many that a client which gets a write through now and then does not pass.
WRITES = 50


@dataclass(frozen=True)
class Fault:
    cause: Callable[[ManualFleet, Machine], None]
    # Positions in the clients' list. The proxy of the examples is at 1.
    master: int
    victim: int


FAULTS = {
    "switchover": Fault(lambda fleet, _: fleet.switch_over(fleet.hosts[2]), master=0, victim=0),
    "crash": Fault(ManualFleet.crash, master=0, victim=0),
    "hang": Fault(ManualFleet.hang, master=0, victim=0),
    "silent-master": Fault(ManualFleet.disconnect, master=2, victim=2),
    "silent-first-host": Fault(ManualFleet.power_off, master=2, victim=0),
    "silent-master-on-first-host": Fault(ManualFleet.power_off, master=0, victim=0),
}
CASES = [f"{path}/{fault}" for path in ("sentinel", "proxy") for fault in FAULTS]


class Trial:
    def __init__(self, fleet: ManualFleet, through_proxy: bool) -> None:
        self.fleet, self.through_proxy = fleet, through_proxy
        self.writers: list[Application] = []
        self.start_writers("writer")
        pairs = [] if through_proxy else [start_worker_and_subscriber(fleet, library) for library in LIBRARIES]
        self.workers, self.subscribers = [worker for worker, _ in pairs], [subscriber for _, subscriber in pairs]

    def start_writers(self, role: str) -> None:
        self.writers += [start_writer(self.fleet, library, f"{library}-{role}", self.through_proxy) for library in LIBRARIES]

    def messages(self) -> list[str]:
        """Fails if an application has exited."""
        return [f"{it.name}: {line}" for it in self.writers + self.workers + self.subscribers for line in dict.fromkeys(it.messages())]

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        def is_met() -> object:
            self.messages()
            return condition()

        try:
            wait_for(what, is_met, DEADLINE_S)
        except TimeoutError as error:
            raise TimeoutError("\n".join([str(error), *self.messages()])) from None

    def await_writes(self, master: Machine) -> None:
        def count(writer: Application) -> int:
            return int(self.fleet.ask_server(master, "GET", writer.name) or 0)

        goals = {writer: count(writer) + WRITES for writer in self.writers}
        for writer, goal in goals.items():
            self.wait_for(f"{writer.name} writes to {master.ip}", lambda writer=writer, goal=goal: count(writer) >= goal)

    def waiting_connections(self, master: Machine) -> set[str]:
        """The IDs of the connections of workers and subscribers."""
        lines = (self.fleet.ask_server(master, "CLIENT", "LIST") or "").splitlines()
        clients = [dict(field.split("=", 1) for field in line.split()) for line in lines]
        return {client["id"] for client in clients if client["cmd"] == "blpop" or client["sub"] != "0"}

    def await_waiting(self, master: Machine) -> None:
        def count_blocked() -> int:
            return int(self.fleet.info(master, "clients").get("blocked_clients", -1))

        self.wait_for(f"every worker blocks on {master.ip}", lambda: count_blocked() == len(self.workers))
        subscribed = ["news", len(self.subscribers)]
        self.wait_for(f"every subscriber listens on {master.ip}", lambda: self.fleet.ask_server(master, "PUBSUB", "NUMSUB", "news") == subscribed)

    def check_idle(self, master: Machine) -> None:
        self.await_waiting(master)
        before = self.waiting_connections(master)
        time.sleep(IDLE_S)
        after = self.waiting_connections(master)
        if len(before) < len(self.workers + self.subscribers) or not before <= after:
            raise RuntimeError("\n".join([f"the idle connections were {sorted(before)}, and are {sorted(after)}", *self.messages()]))

    def deliver(self, master: Machine, text: str) -> None:
        self.await_waiting(master)
        # One command serves each blocked worker once.
        self.fleet.ask_server(master, "RPUSH", "jobs", *[text] * len(self.workers))
        self.fleet.ask_server(master, "PUBLISH", "news", text)
        for application in self.workers + self.subscribers:
            self.wait_for(f"{application.name} prints '{text}'", lambda application=application: text in application.lines())


def play(name: str, lab: Lab, result: Result) -> None:
    path, _, fault_name = name.partition("/")
    fault, through_proxy = FAULTS[fault_name], path == "proxy"
    fleet = ManualFleet(lab, *(["--proxy"] if through_proxy else []))
    fleet.start()
    master, victim = fleet.hosts[fault.master], fleet.hosts[fault.victim]
    if fault.master:
        fleet.switch_over(master)
    trial = Trial(fleet, through_proxy)
    trial.await_writes(master)
    if not through_proxy:
        trial.check_idle(master)
        trial.deliver(master, "before the fault")
        trial.await_waiting(master)

    fault.cause(fleet, victim)
    if victim is master:
        master = fleet.await_successor(victim, DEADLINE_S)
    else:
        # A client notices a silent sentinel only when it next asks one.
        time.sleep(IDLE_S)
    trial.await_writes(master)
    if not through_proxy:
        trial.deliver(master, "after the fault")
    trial.start_writers("late-writer")
    trial.await_writes(master)
    result.details = trial.messages()
    if through_proxy and result.details:
        result.failures.append("a client of the proxy saw an error")


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, CASES)
    build_vedette()
    install_libraries()
    require_namespaces()
    return run_cases(names, options, lambda name: in_lab(partial(play, name)))
