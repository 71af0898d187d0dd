"""Tests which job queues and caches work through the transparent proxy, and which key prefix each needs on a cluster.

A setting that works must give correct results, and run each job once, while every shard has a switchover.
Any other setting must fail with CROSSSLOT. On a group, every library must work without a prefix.

The libraries are installed into target/proxy-recipes, except Sidekiq, which is Debian's. VEDETTE_BIN names another binary.
The logs of a failed run are kept.
"""

import argparse
import contextlib
import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path


from tests.lab.proxy.proof.applications import Application, Supervisor
from tests.lab.proxy.proof.deployments import DATA_PORT, PROXY_PORT, Settings, VedetteCluster, VedetteGroup
from tests.lab.proxy.recipes.libraries import HERE, LAUNCHER, PYTHON, install, kill
from tests.lab.machines import Lab, enclosed
from tests.lab.fleet import PASSWORD
from tests.lab.resp import Connection
from tests.lab.programs import build_vedette

# The processes of each library.
QUEUES = {
    "celery": [[PYTHON, "-m", "celery_app"], [PYTHON, "-m", "celery", "--app=celery_app", "worker", "--concurrency=1"]],
    "rq": [[PYTHON, "-m", "rq_app", role] for role in ("client", "worker")],
    "bullmq": [["node", f"{HERE}/bullmq_app.js"]],
    "sidekiq": [["ruby", f"{HERE}/sidekiq_app.rb"], ["sidekiq", "--concurrency", "2", "--require", f"{HERE}/sidekiq_app.rb"]],
}
LIBRARIES = QUEUES | {
    "django": [[PYTHON, "-m", "django_app", "django.core.cache.backends.redis.RedisCache"]],
    "django-redis": [[PYTHON, "-m", "django_app", "django_redis.cache.RedisCache"]],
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


def call(host: str, port: int, *words: object) -> object:
    with contextlib.closing(Connection((host, port), 60, PASSWORD)) as connection:
        return connection.call(*words)


class Trial(Supervisor):
    def __init__(self, deployment: VedetteGroup, name: str, case: Case) -> None:
        launcher = [*LAUNCHER, *case.environment.split()]
        commands = [[*launcher, *command, *case.arguments.split()] for command in LIBRARIES[case.library]]
        self.case, self.application = case, Application(deployment, name, commands)
        self.process_names = [f"{name}-{number}" for number in range(len(commands))]
        super().__init__(deployment, [self.application])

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
        deployment = self.deployment
        master = self.wait_for("a master is named", lambda: deployment.master(group))
        # A switchover can be rolled back.
        for _ in range(5):
            self.wait_for("a switchover starts", lambda: deployment.request_switchover(group), 60)
            with contextlib.suppress(TimeoutError):
                self.wait_for("it ends", lambda: deployment.master(group) not in (None, master), 15)
                return
        raise AssertionError(f"{group} has kept its master")

    def expect_success(self) -> str:
        deployment, lines = self.deployment, self.application.lines
        self.wait_for_lines("ack", 3)
        # A subscription can be on another shard than the keys.
        for group in deployment.group_names:
            self.switch_over(group)
            self.wait_for_lines("ack", 3)
        self.wait_for("every group is healthy", deployment.is_healthy)
        self.application.stop_file.touch()
        self.wait_for_lines("stopped", 1)
        if self.logs_cross_slot():
            raise AssertionError("a process has logged CROSSSLOT")
        if self.case.library in QUEUES and lines["got"] != lines["ack"]:
            raise AssertionError(f"{len(lines['ack'])} jobs ran {len(lines['got'])} times")
        sizes = [call(deployment.master(group).ip, DATA_PORT, "DBSIZE") for group in deployment.group_names]
        if sum(size > 0 for size in sizes) != self.case.shards_with_keys:
            raise AssertionError(f"expected keys on {self.case.shards_with_keys} shards, found {sizes}")
        return f"{len(lines['ack'])} rounds, keys per shard {sizes}"

    def run(self) -> str:
        proxy = self.deployment.proxy
        call(proxy.ip, PROXY_PORT, "FLUSHALL")
        self.application.supervise()
        try:
            if self.case.works:
                return self.expect_success()
            self.wait_for("a process logs CROSSSLOT", self.logs_cross_slot, 60)
            return "fails with CROSSSLOT"
        finally:
            for process in map(proxy.processes.pop, self.process_names):
                kill(process)


def run_case(deployment: VedetteGroup, name: str, case: Case) -> bool:
    start = time.monotonic()
    try:
        passed, outcome = True, Trial(deployment, name, case).run()
    except (AssertionError, TimeoutError) as error:
        passed, outcome = False, error
    setting = ", ".join(filter(None, (case.environment or "no prefix", case.arguments)))
    print(f"{'ok' if passed else 'FAILED'} {name} ({setting}): {outcome}, {time.monotonic() - start:.0f} s", flush=True)
    return passed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--library", choices=LIBRARIES, action="append")
    options = parser.parse_args()
    build_vedette()
    # Before entering the namespace, which has no route to the package registries.
    install()
    if not enclosed():
        sys.exit("this test needs network namespaces: allow user namespaces or run as root")
    for system in options.only or SYSTEMS:
        kind, cases = SYSTEMS[system]
        cases = [case for case in cases if case.library in (options.library or LIBRARIES)]
        lab, passed = Lab(True), False
        try:
            deployment = kind(lab, Settings(down_after_ms=2000, wait_seconds=30))
            deployment.start()
            results = [run_case(deployment, f"{system}-{number}-{case.library}", case) for number, case in enumerate(cases, 1)]
            passed = all(results)
        finally:
            lab.close(keep=not passed or bool(os.environ.get("KEEP")))
        if not passed:
            sys.exit(f"failed: {system}")


if __name__ == "__main__":
    main()
