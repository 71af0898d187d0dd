"""Runs client libraries through a proxy while masters fail, and counts what the applications notice.

The faults are a switchover, kill -9 and a partition, in turn. Before every second kill and partition, the master's replies to
the proxy are dropped for 100 ms, so that writes are executed but not answered. The cluster starts a rebalance before each fault.

The cases default-clients-* test the down-after and --wait that `vedette init --proxy` generates. redis-py and ioredis keep their
default timeouts and retries, and increment counters. Masters hang or are partitioned, alone and together with the Raft leader.

In the cases notifications-*, redis-py and node-redis must outlast pauses that are longer than their timeouts. In restart-group, the
proxy restarts under busy clients while its socket stays open, as under systemd.

A case fails if an application of Vedette noticed anything; `haproxy` is only for comparison. KEEP=1 keeps the logs of a case that fails.
"""

import argparse
import contextlib
import dataclasses
import random
import signal
import time

from tests.lab.apps.libraries import install, require
from tests.lab.cases import Result, in_lab, option_parser, positive, run_cases, select
from tests.lab.machines import Lab
from tests.lab.network import require_namespaces
from tests.lab.programs import build_vedette
from tests.lab.proxy import notifications
from tests.lab.proxy.applications import (
    GROUP_ONLY,
    PLAIN,
    Application,
    Counts,
    Supervisor,
)
from tests.lab.proxy.default_clients import DefaultClientsTrial, generated_settings
from tests.lab.proxy.fleets import (
    HaproxyValkey,
    ProxiedFleet,
    Settings,
    VedetteCluster,
    VedetteGroup,
)

SYSTEMS = {"group": VedetteGroup, "cluster": VedetteCluster, "haproxy": HaproxyValkey}
FAULTS = ("switchover", "kill", "partition")
DEFAULT_CLIENTS = "default-clients-"
# Each with its fleet, its trial and the number of its failovers or restarts.
NOTIFIED = {
    "notifications-group": (VedetteGroup, notifications.PausesTrial, 1),
    "notifications-cluster": (VedetteCluster, notifications.PausesTrial, 1),
    "restart-group": (notifications.GroupWithStoredSocket, notifications.RestartsTrial, notifications.RESTARTS),
}
CASES = [*SYSTEMS, f"{DEFAULT_CLIENTS}group", f"{DEFAULT_CLIENTS}cluster", *NOTIFIED]
# The numbers of failovers after which the variants of the faults repeat.
CYCLE, DEFAULT_CLIENTS_CYCLE = 6, 8


class Trial(Supervisor):
    def __init__(self, fleet: ProxiedFleet) -> None:
        commands = PLAIN if isinstance(fleet, VedetteCluster) else PLAIN | GROUP_ONLY
        super().__init__(fleet, [Application(fleet, *entry) for entry in commands.items()])

    def wait_for_traffic(self) -> None:
        wanted = {application: len(application.lines["ack"]) + 3 for application in self.applications}
        self.wait_for("every application writes", lambda: all(len(app.lines["ack"]) >= count for app, count in wanted.items()))

    def fail_over(self, fault: str, drops_replies: bool) -> None:
        fleet = self.fleet
        group = random.choice(fleet.group_names)
        master = self.wait_for("a master is named", lambda: fleet.majority_master(group))

        def is_replaced() -> bool:
            return fleet.majority_master(group) not in (None, master)

        if fault == "switchover":
            # A switchover can be rolled back.
            for _ in range(10):
                with contextlib.suppress(TimeoutError):
                    self.wait_for("a switchover starts", lambda: is_replaced() or fleet.request_switchover(group), 15)
                    self.wait_for("it ends", is_replaced, 15)
                    break
        elif drops_replies:
            fleet.proxy.deaf_to([master])
            time.sleep(0.1)
        if fault == "kill":
            master.signal(signal.SIGKILL)
        elif fault == "partition":
            minority = [master, random.choice(fleet.sentinels)]
            self.lab.cut(minority, [machine for machine in self.lab.machines.values() if machine not in minority])
        self.wait_for("another master is named", is_replaced)
        self.wait_for_traffic()
        self.lab.heal()
        if fault == "kill":
            fleet.start_data(master)
        self.wait_for("every group is healthy", fleet.is_healthy)

    def run(self, name: str, failovers: int) -> dict[str, Counts]:
        self.fleet.start()
        for number in range(failovers):
            self.wait_for_traffic()
            if isinstance(self.fleet, VedetteCluster):
                self.fleet.rebalance()
            time.sleep(random.uniform(0, 0.3))
            self.fail_over(FAULTS[number % 3], number % 2 == 1)
            errors = sum(len(application.lines["error"]) for application in self.applications)
            print(f"{time.strftime('%T')} {name}: failover {number + 1} ({FAULTS[number % 3]}): {errors} errors so far", flush=True)
        for application in self.applications:
            application.stop_file.touch()
        self.wait_for("the applications stop writing", lambda: all(app.lines["stopped"] for app in self.applications))
        # The libraries get this long to recover abandoned jobs. What has not run by then counts as lost.
        with contextlib.suppress(TimeoutError):
            self.wait_for("all jobs have run", lambda: all(app.is_drained() for app in self.applications))
        with self.fleet.connect() as connection:
            return {application.name: application.count(connection) for application in self.applications}


def report(fleet: ProxiedFleet, results: dict[str, Counts], failovers: int) -> str:
    moves = ""
    if isinstance(fleet, VedetteCluster):
        committed = fleet.moves_committed()
        if not committed:
            raise RuntimeError("no slot has moved")
        moves = f" and {committed} slot moves"
    text = f"\n{fleet.title}: {failovers} failovers{moves}, {time.strftime('%Y-%m-%d')}.\n\n"
    text += "| Application | Acknowledged | Errors | Closed connections | Lost | Doubled | Wrong replies |\n|---" + "|--:" * 6 + "|\n"
    for name, counts in results.items():
        text += f"| {name} | " + " | ".join(f"{count:,}" for count in dataclasses.astuple(counts)) + " |\n"
    return text


def run_applications(name: str, options: argparse.Namespace, lab: Lab, result: Result) -> None:
    fleet, failovers = SYSTEMS[name](lab, Settings()), options.failovers or (CYCLE if options.once else 100)
    results = Trial(fleet).run(name, failovers)
    print(report(fleet, results, failovers))
    if fleet.vedette:
        result.failures += [f"{library}: {counts}" for library, counts in results.items() if any(dataclasses.astuple(counts)[1:])]


def run_default_clients(name: str, options: argparse.Namespace, lab: Lab, result: Result) -> None:
    kind = SYSTEMS[name.removeprefix(DEFAULT_CLIENTS)]
    settings = generated_settings(lab, len(kind.group_names), options.durability or "sync")
    if options.down_after is not None:
        settings = dataclasses.replace(settings, down_after_ms=options.down_after)
    result.facts.append(f"{settings.durability}, down-after {settings.down_after_ms} ms, --wait {settings.wait_seconds}")
    DefaultClientsTrial(kind(lab, settings)).run(name, options.failovers or DEFAULT_CLIENTS_CYCLE, result)


def run_notified(name: str, options: argparse.Namespace, lab: Lab, result: Result) -> None:
    fleet, trial, faults = NOTIFIED[name]
    trial(fleet(lab, notifications.SETTINGS)).run(name, options.failovers or faults, result)


def main() -> int:
    parser = option_parser(__doc__)
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--failovers", type=positive, help="default: 100 for group, cluster and haproxy; otherwise as with --once")
    length.add_argument("--once", action="store_true", help="cause each variant of each fault once")
    parser.add_argument("--seed", type=int, default=1, help="chooses the shards, the weights and the moments of the faults (default: 1)")
    parser.add_argument("--down-after", type=positive, metavar="MS", help="for default-clients-*: replaces the generated value")
    parser.add_argument("--durability", choices=("sync", "async"), help="for default-clients-*: async may lose writes (default: sync)")
    options = parser.parse_args()
    names = select(parser, options, CASES)
    if (options.down_after or options.durability) and not all(name.startswith(DEFAULT_CLIENTS) for name in names):
        parser.error("--down-after and --durability apply only to the cases default-clients-*")
    build_vedette()
    require("ip", "nft", "python-clients", "node-clients", "ruby-redis", *(("haproxy", "valkey9") if "haproxy" in names else ()))
    if not NOTIFIED.keys().isdisjoint(names):
        install()
    require_namespaces()

    def run(name: str) -> Result:
        random.seed(f"{options.seed} {name}")
        play = run_applications if name in SYSTEMS else run_notified if name in NOTIFIED else run_default_clients
        return in_lab(lambda lab, result: play(name, options, lab, result))

    return run_cases(names, options, run)
