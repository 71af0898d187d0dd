"""Runs client libraries through a proxy while masters fail, and counts what the applications notice.

The faults are a switchover, kill -9 and a partition, in turn. Before every second kill and partition, the master's replies to
the proxy are dropped for 100 ms, so that writes are executed but not answered. The cluster starts a rebalance before each fault.

--default-clients tests the down-after and --wait that `vedette init --proxy` generates. redis-py and ioredis keep their default
timeouts and retries, and increment counters. Masters hang or are partitioned, alone and together with the Raft leader.

Every machine is a network namespace. tests/run installs the libraries and Valkey; VEDETTE_BIN names another binary.
The exit status is 1 if an application of Vedette noticed anything. The logs of such a run are kept.
"""

import argparse
import contextlib
import dataclasses
import os
import random
import signal
import sys
import time


from tests.lab.proxy.proof.applications import GROUP_ONLY, PLAIN, Application, Counts, Supervisor
from tests.lab.proxy.proof.default_clients import DefaultClientsTrial, generated_settings
from tests.lab.proxy.proof.deployments import PROXY_PORT, Deployment, HaproxyValkey, Settings, VedetteCluster, VedetteGroup
from tests.lab.machines import Lab, enclosed
from tests.lab.fleet import PASSWORD
from tests.lab.resp import Connection
from tests.lab.programs import build_vedette

SYSTEMS = {"group": VedetteGroup, "cluster": VedetteCluster, "haproxy": HaproxyValkey}
FAULTS = ("switchover", "kill", "partition")


class Trial(Supervisor):
    def __init__(self, deployment: Deployment) -> None:
        commands = PLAIN if isinstance(deployment, VedetteCluster) else PLAIN | GROUP_ONLY
        super().__init__(deployment, [Application(deployment, *entry) for entry in commands.items()])

    def wait_for_traffic(self) -> None:
        wanted = {application: len(application.lines["ack"]) + 3 for application in self.applications}
        self.wait_for("every application writes", lambda: all(len(app.lines["ack"]) >= count for app, count in wanted.items()))

    def fail_over(self, fault: str, drops_replies: bool) -> None:
        deployment = self.deployment
        group = random.choice(deployment.group_names)
        master = self.wait_for("a master is named", lambda: deployment.master(group))

        def is_replaced() -> bool:
            return deployment.master(group) not in (None, master)

        if fault == "switchover":
            # A switchover can be rolled back.
            for _ in range(10):
                with contextlib.suppress(TimeoutError):
                    self.wait_for("a switchover starts", lambda: is_replaced() or deployment.request_switchover(group), 15)
                    self.wait_for("it ends", is_replaced, 15)
                    break
        elif drops_replies:
            deployment.proxy.deaf_to([master])
            time.sleep(0.1)
        if fault == "kill":
            master.signal(signal.SIGKILL)
        elif fault == "partition":
            minority = [master, random.choice(deployment.sentinels)]
            self.lab.cut(minority, [machine for machine in self.lab.machines.values() if machine not in minority])
        self.wait_for("another master is named", is_replaced)
        self.wait_for_traffic()
        self.lab.heal()
        if fault == "kill":
            deployment.start_server(master)
        self.wait_for("every group is healthy", deployment.is_healthy)

    def run(self, failovers: int) -> dict[str, Counts]:
        self.deployment.start()
        for number in range(failovers):
            self.wait_for_traffic()
            if isinstance(self.deployment, VedetteCluster):
                self.deployment.rebalance()
            time.sleep(random.uniform(0, 0.3))
            self.fail_over(FAULTS[number % 3], number % 2 == 1)
            errors = sum(len(application.lines["error"]) for application in self.applications)
            print(f"{time.strftime('%T')} failover {number + 1} ({FAULTS[number % 3]}): {errors} errors so far", flush=True)
        for application in self.applications:
            application.stop_file.touch()
        self.wait_for("the applications stop writing", lambda: all(app.lines["stopped"] for app in self.applications))
        # The libraries get this long to recover abandoned jobs. What has not run by then counts as lost.
        with contextlib.suppress(TimeoutError):
            self.wait_for("all jobs have run", lambda: all(app.is_drained() for app in self.applications))
        with contextlib.closing(Connection((self.deployment.proxy.ip, PROXY_PORT), 60, PASSWORD)) as connection:
            return {application.name: application.count(connection) for application in self.applications}


def report(deployment: Deployment, results: dict[str, Counts], failovers: int) -> str:
    moves = ""
    if isinstance(deployment, VedetteCluster):
        committed = deployment.moves_committed()
        if not committed:
            raise RuntimeError("no slot has moved")
        moves = f" and {committed} slot moves"
    text = f"\n{deployment.title}: {failovers} failovers{moves}, {time.strftime('%Y-%m-%d')}.\n\n"
    text += "| Application | Acknowledged | Errors | Closed connections | Lost | Doubled | Wrong replies |\n|---" + "|--:" * 6 + "|\n"
    for name, counts in results.items():
        text += f"| {name} | " + " | ".join(f"{count:,}" for count in dataclasses.astuple(counts)) + " |\n"
    return text + "\n"


def run_applications(lab: Lab, system: str, options: argparse.Namespace) -> bool:
    deployment = SYSTEMS[system](lab, Settings())
    results = Trial(deployment).run(options.failovers)
    text = report(deployment, results, options.failovers)
    print(text)
    return system == "haproxy" or not any(any(dataclasses.astuple(counts)[1:]) for counts in results.values())


def run_default_clients(lab: Lab, system: str, options: argparse.Namespace) -> bool:
    settings = generated_settings(lab, len(SYSTEMS[system].group_names), options.durability or "sync")
    if options.down_after is not None:
        settings = dataclasses.replace(settings, down_after_ms=options.down_after)
    print(f"{settings.durability} {system}, down-after {settings.down_after_ms} ms, --wait {settings.wait_seconds}", flush=True)
    return DefaultClientsTrial(SYSTEMS[system](lab, settings)).run(options.failovers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--failovers", type=int, help="default: 100, or 8 with --default-clients")
    parser.add_argument("--default-clients", action="store_true", help="test the generated timeouts against the clients' default retries")
    parser.add_argument("--down-after", type=int, metavar="MS", help="with --default-clients: replaces the generated value")
    parser.add_argument("--durability", choices=("sync", "async"), help="with --default-clients: async may lose writes (default: sync)")
    options = parser.parse_args()
    if options.default_clients:
        options.only = options.only or ["group", "cluster"]
        if "haproxy" in options.only:
            parser.error("--default-clients cannot be combined with --only haproxy")
    elif options.down_after is not None or options.durability:
        parser.error("--down-after and --durability need --default-clients")
    if options.failovers is None:
        options.failovers = 8 if options.default_clients else 100
    if options.failovers < 1:
        parser.error("--failovers must be at least 1")
    build_vedette()
    if not enclosed():
        sys.exit("partitions need network namespaces: install iproute2, nftables and util-linux, and allow user namespaces or run as root")
    for system in options.only or SYSTEMS:
        lab, passed = Lab(True), False
        try:
            passed = (run_default_clients if options.default_clients else run_applications)(lab, system, options)
        finally:
            lab.close(keep=not passed or bool(os.environ.get("KEEP")))
        if not passed:
            sys.exit(f"failed: {system}")


if __name__ == "__main__":
    main()
