"""Tests which job queues and caches work through the transparent proxy, and which key prefix each needs on a cluster.

A setting that works must give correct results, and run each job once, while every shard has a switchover.
Any other setting must fail with CROSSSLOT. On a group, every library must work without a prefix.

The libraries are installed into target/proxy-recipes, except Sidekiq, which is Debian's. KEEP=1 keeps the logs of a case that fails.
"""

import contextlib
import functools
from dataclasses import dataclass
from pathlib import Path

from tests.lab.apps.libraries import (
    LAUNCHER,
    application,
    install,
    kill,
    sidekiq_worker,
)
from tests.lab.cases import Result, in_lab, option_parser, run_cases, select
from tests.lab.fleet import PASSWORD
from tests.lab.machines import Lab
from tests.lab.network import require_namespaces
from tests.lab.programs import build_vedette
from tests.lab.proxy.applications import Application, Supervisor
from tests.lab.proxy.fleets import Settings, VedetteCluster, VedetteGroup
from tests.lab.resp import Connection

# The processes of each library.
QUEUES = {
    "celery": [application("celery_jobs.py", role) for role in ("client", "worker")],
    "rq": [application("rq_jobs.py", role) for role in ("client", "worker")],
    "bullmq": [application("bullmq.js", "flow")],
    "sidekiq": [application("sidekiq_jobs.rb", "client"), sidekiq_worker("--concurrency=2")],
}
LIBRARIES = QUEUES | {
    "django": [application("django_cache.py", "django.core.cache.backends.redis.RedisCache")],
    "django-redis": [application("django_cache.py", "django_redis.cache.RedisCache")],
}


@dataclass(frozen=True)
class Case:
    library: str
    environment: str = ""
    arguments: str = ""
    works: bool = True
    shards_with_keys: int = 1


# get_many is last, because it leaves keys to count.
WITHOUT_TRANSACTION = "clear delete_many get_many"
DJANGO = f"set_many {WITHOUT_TRANSACTION}"
DJANGO_REDIS = f"delete_pattern {DJANGO}"
CLUSTER_CASES = [
    Case("celery", "BROKER_PREFIX={celery}: RESULT_PREFIX={celery}:"),
    Case("celery", "BROKER_PREFIX={celery}:", works=False),
    Case("rq", "RQ_KEY_PREFIX={rq}"),
    Case("bullmq", "PREFIX={bull}"),
    Case("sidekiq", "NAMESPACE={sidekiq}"),
    *(Case(library, works=False) for library in QUEUES),
    Case("django", "KEY_PREFIX={cache}", DJANGO),
    Case("django", arguments=WITHOUT_TRANSACTION, shards_with_keys=3),
    Case("django", arguments="set_many", works=False),
    Case("django-redis", "KEY_PREFIX={cache}", DJANGO_REDIS),
    Case("django-redis", arguments=WITHOUT_TRANSACTION, shards_with_keys=3),
    Case("django-redis", arguments="set_many", works=False),
    Case("django-redis", arguments="delete_pattern", works=False),
]
GROUP_CASES = [*map(Case, QUEUES), Case("django", arguments=DJANGO), Case("django-redis", arguments=DJANGO_REDIS)]
SYSTEMS = {"cluster": (VedetteCluster, CLUSTER_CASES), "group": (VedetteGroup, GROUP_CASES)}
CASES = {
    f"{system}-{number}-{case.library}": (kind, case) for system, (kind, cases) in SYSTEMS.items() for number, case in enumerate(cases, 1)
}


def key_count(fleet: VedetteGroup, group: str) -> int:
    with contextlib.closing(Connection(fleet.address(fleet.master(group)), 60, PASSWORD)) as connection:
        return connection.call("DBSIZE")


class Trial(Supervisor):
    def __init__(self, fleet: VedetteGroup, name: str, case: Case) -> None:
        launcher = [*LAUNCHER, *case.environment.split()]
        commands = [[*launcher, *command, *case.arguments.split()] for command in LIBRARIES[case.library]]
        self.case, self.application = case, Application(fleet, name, commands)
        self.process_names = [f"{name}-{number}" for number in range(len(commands))]
        super().__init__(fleet, [self.application])

    def logs_cross_slot(self) -> bool:
        logs = "".join(Path(self.lab.dir, f"{name}.log").read_text(errors="replace") for name in self.process_names)
        # redis-py replaces the error code with the name of an exception.
        return "CROSSSLOT" in logs or "ClusterCrossSlotError" in logs

    def wait_for_lines(self, kind: str, count: int) -> None:
        lines = self.application.lines
        wanted = len(lines[kind]) + count
        self.wait_for(f"{count} more '{kind}' in the journal", lambda: lines["error"] or len(lines[kind]) >= wanted, 90)
        if lines["error"]:
            raise AssertionError(" ".join(lines["error"][0]))

    def switch_over(self, group: str) -> None:
        fleet = self.fleet
        master = self.wait_for("a master is named", lambda: fleet.majority_master(group))
        # A switchover can be rolled back.
        for _ in range(5):
            self.wait_for("a switchover starts", lambda: fleet.request_switchover(group), 60)
            with contextlib.suppress(TimeoutError):
                self.wait_for("it ends", lambda: fleet.majority_master(group) not in (None, master), 15)
                return
        raise AssertionError(f"{group} has kept its master")

    def expect_success(self) -> str:
        fleet, lines = self.fleet, self.application.lines
        self.wait_for_lines("ack", 3)
        # A subscription can be on another shard than the keys.
        for group in fleet.group_names:
            self.switch_over(group)
            self.wait_for_lines("ack", 3)
        self.wait_for("every group is healthy", fleet.is_healthy)
        self.application.stop_file.touch()
        self.wait_for_lines("stopped", 1)
        if self.logs_cross_slot():
            raise AssertionError("a process has logged CROSSSLOT")
        if self.case.library in QUEUES and lines["got"] != lines["ack"]:
            raise AssertionError(f"{len(lines['ack'])} jobs ran {len(lines['got'])} times")
        sizes = [key_count(fleet, group) for group in fleet.group_names]
        if sum(size > 0 for size in sizes) != self.case.shards_with_keys:
            raise AssertionError(f"expected keys on {self.case.shards_with_keys} shards, found {sizes}")
        return f"{len(lines['ack'])} rounds, keys per shard {sizes}"

    def run(self) -> str:
        proxy = self.fleet.proxy
        self.application.supervise()
        try:
            if self.case.works:
                return self.expect_success()
            self.wait_for("a process logs CROSSSLOT", self.logs_cross_slot, 60)
            return "fails with CROSSSLOT"
        finally:
            for process in map(proxy.processes.pop, self.process_names):
                kill(process)


def play(name: str, lab: Lab, result: Result) -> None:
    kind, case = CASES[name]
    result.facts.append(", ".join(filter(None, (case.environment or "no prefix", case.arguments))))
    fleet = kind(lab, Settings(down_after_ms=2000, wait_seconds=30))
    fleet.start()
    try:
        result.facts.append(Trial(fleet, name, case).run())
    except AssertionError as error:
        result.failures.append(str(error))


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, CASES)
    build_vedette()
    install()
    require_namespaces()
    return run_cases(names, options, lambda name: in_lab(functools.partial(play, name)))
