"""Checks that routine work on a sound fleet raises no problem that it does not explain.

Every sentinel is read three times a second during a rolling restart, an upgrade from the last release, a rotation, heavy load,
and the ordinary life of sentinels with the documented minimal permissions. A case fails on any kind of problem, even a notice,
that its row does not expect. Needs network namespaces, openssl and a C compiler. KEEP=1 keeps the logs of the cases that fail.
"""

import argparse
import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.lab.cases import (
    Result,
    in_lab,
    lab_option_parser,
    prepare_labs,
    run_cases,
    select,
)
from tests.lab.chaos.certificates import Authority
from tests.lab.chaos.flaw_table import SETUPS
from tests.lab.chaos.zoned_fleet import START_WITHIN_S, Setup, ZonedFleet, replace_file
from tests.lab.fleet import DATA_PORT, GROUP, SENTINEL_PORT
from tests.lab.machines import Lab
from tests.lab.programs import VEDETTE, command, released_binary
from tests.lab.resp import wait_for

# A flaw has to be named within 30 s, so a false alarm would come as soon.
CALM_S = 30
# Long enough for checks to run while the machines differ.
BETWEEN_MACHINES_S = 2
NEW_PASSWORD = "the-next-password-for-chaos"

# A sentinel that has just started has heard neither the leader nor the master. The next restart must wait for that, so its
# status fails. These problems are critical, so they are expected only for less time than an alert takes.
OF_A_START = ("no-majority", "unknown")
ALERT_AFTER_MS = 4000
BRIEF = "brief "
# True for as long as a process is away, or the master moves.
OF_RESTARTS = (
    "sentinel-down", "replica-away", "tolerance-lost", "full-quorum", "failing-over", "confirming", "writes-refused",
    "switching-over",
    *(BRIEF + kind for kind in OF_A_START),
)
# The ends of a link change one after the other.
OF_ROTATIONS = ("rotation-unfinished", "users-differ")


def restart_all(fleet: ZonedFleet) -> None:
    """The order of docs/upgrade.md."""
    def await_status() -> None:
        time.sleep(1)
        wait_for("every sentinel is healthy", lambda: all(map(fleet.is_healthy, fleet.sentinels)), START_WITHIN_S)

    for name in ("s2", "s1", "s3", "d2", "d3"):
        fleet.restart(fleet[name])
        await_status()
    fleet.operate("failover", GROUP)
    await_status()
    fleet.restart(fleet["d1"])
    await_status()


def rolling_restart(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    restart_all(fleet)


def upgrade(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    fleet.program = VEDETTE
    fleet.operate("upgrade", "hold")
    restart_all(fleet)
    time.sleep(CALM_S)
    fleet.operate("upgrade", "confirm")


def rotate_password(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    file = Path(fleet.lab.dir, "new.pass")
    replace_file(file, NEW_PASSWORD + "\n")
    for step in (("add", str(file)), ("use",), ("finish",)):
        for machine in fleet.data + fleet.sentinels:
            folder = fleet.folder(machine)
            (folder / "cli.yaml").write_text(f'sentinels: ["{fleet["s1"].ip}:{SENTINEL_PORT}"]\nserver-password-file: {folder}/secrets/data.pass\n')
            command("env", f"VEDETTE_CLI_CONFIG={folder}/cli.yaml", VEDETTE, "rotate", "--config-dir", str(folder), "data-password", *step)
            time.sleep(BETWEEN_MACHINES_S)
        fleet.password = NEW_PASSWORD


def rotate_stock_password(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    """The steps of docs/stock-servers.md."""
    def on_each_server(*words: str) -> None:
        for server in fleet.data:
            fleet.admin(server, *words)
            fleet.admin(server, "CONFIG", "REWRITE")
            time.sleep(BETWEEN_MACHINES_S)

    on_each_server("ACL", "SETUSER", "default", f">{NEW_PASSWORD}")
    fleet.password = NEW_PASSWORD
    for sentinel in fleet.sentinels:
        replace_file(fleet.folder(sentinel) / "secrets/data.pass", NEW_PASSWORD + "\n")
        time.sleep(BETWEEN_MACHINES_S)
    on_each_server("CONFIG", "SET", "masterauth", NEW_PASSWORD)
    on_each_server("CONFIG", "SET", "requirepass", NEW_PASSWORD)


def rotate_authority(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    """Trusts both CAs, presents the new certificates, and drops the old CA."""
    new = Authority(Path(fleet.lab.dir, "new-ca"))
    both = fleet.authority.certificate.read_text() + new.certificate.read_text()
    fleet.tls.load_verify_locations(new.certificate)
    fleet.authority = new
    for name, text in (("ca.crt", both), ("host.crt", None), ("ca.crt", new.certificate.read_text())):
        for machine in fleet.data + fleet.sentinels:
            folder = fleet.folder(machine) / "tls"
            replace_file(folder / name, text or new.issue(folder / "host.key", machine.ip))
            fleet.reload(machine)
            time.sleep(BETWEEN_MACHINES_S)


def heavy_load(fleet: ZonedFleet, options: argparse.Namespace) -> None:
    def commands_processed() -> int:
        return int(fleet.admin(fleet["d1"], "INFO", "stats").split("total_commands_processed:")[1].split()[0])

    before = commands_processed()
    argv = ["redis-benchmark", "-h", fleet["d1"].ip, "-p", str(DATA_PORT), "-a", fleet.password, "-q", "-l", "-c", "50", "-P", "8", "-r", "100000"]
    argv += ["--rps", str(options.load_rate)] if options.load_rate else []
    loads = [client.spawn(client.name, [*argv, "-d", "100", "-t", test]) for client, test in zip(fleet.clients, ("set", "get"), strict=True)]
    time.sleep(options.load_seconds)
    if any(load.poll() is not None for load in loads):
        raise RuntimeError("a load generator has exited")
    for load in loads:
        load.kill()
    rate = (commands_processed() - before) / options.load_seconds
    print(f"the master processed {rate:.0f} commands per second")
    if rate < 100:
        raise RuntimeError("the load did not reach the master")


def switch_over(fleet: ZonedFleet, _: argparse.Namespace) -> None:
    fleet.operate("failover", GROUP)


def stay_idle(*_: object) -> None:
    pass


@dataclass(frozen=True)
class Case:
    setup: Setup
    work: Callable[[ZonedFleet, argparse.Namespace], None]
    expected: tuple[str, ...]


CASES: dict[str, Case] = {}


def add(name: str, setups: str, work: Callable[[ZonedFleet, argparse.Namespace], None], *expected: str, **changes: str | bool) -> None:
    for setup in setups.split():
        CASES[f"{name}/{setup}"] = Case(replace(SETUPS[setup], second_candidate=True, small_disks=False, **changes), work, expected)


add("rolling-restart", "async sync stock", rolling_restart, *OF_RESTARTS)
add("upgrade", "async sync stock", upgrade, *OF_RESTARTS, "upgrade-held")
add("rotate-password", "async sync", rotate_password, *OF_ROTATIONS)
add("rotate-password", "stock", rotate_stock_password, *OF_ROTATIONS)
add("rotate-ca", "sync stock", rotate_authority, *OF_ROTATIONS, tls=True)
add("load", "async sync stock", heavy_load)
add("minimal-permissions", "async sync", stay_idle, users="minimal")
# Without CONFIG SET, the sentinels cannot manage min-replicas-to-write.
add("minimal-permissions", "stock", stay_idle, "min-replicas", users="minimal")
add("minimal-permissions-switchover", "sync", switch_over, *OF_RESTARTS, users="minimal")
add("minimal-permissions-switchover", "stock", switch_over, *OF_RESTARTS, "min-replicas", users="minimal")


class ProblemLog(threading.Thread):
    """Keeps the first report of each kind of problem."""

    def __init__(self, fleet: ZonedFleet) -> None:
        super().__init__(daemon=True)
        self.fleet, self.stopped = fleet, threading.Event()
        self.reports: dict[str, str] = {}
        self.readings = 0

    def run(self) -> None:
        began = time.monotonic()
        while not self.stopped.wait(0.3):
            for sentinel in self.fleet.sentinels:
                status = self.fleet.status(sentinel)
                self.readings += bool(status)
                for it in status.get("problems", []):
                    report = f"after {time.monotonic() - began:.0f} s, {sentinel.name}: {it['severity']} {it['kind']}: {it['evidence']}"
                    is_brief = it["kind"] in OF_A_START and status["time_ms"] - it["since_ms"] < ALERT_AFTER_MS
                    self.reports.setdefault(BRIEF * is_brief + it["kind"], report)


def play(case: Case, options: argparse.Namespace, lab: Lab, result: Result) -> None:
    fleet = ZonedFleet(lab, case.setup, options.previous if case.work is upgrade else VEDETTE)
    fleet.start()
    fleet.write_confirmed()
    log = ProblemLog(fleet)
    log.start()
    try:
        case.work(fleet, options)
        time.sleep(CALM_S)
        fleet.await_health()
        if not log.is_alive() or not log.readings:
            raise RuntimeError("the sentinels were not read")
    finally:
        log.stopped.set()
        log.join()
        result.facts.append(f"{log.readings} readings, problems: {', '.join(log.reports) or 'none'}")
        result.failures += [f"false alarm {kind}" for kind in log.reports if kind not in case.expected]
        result.details += log.reports.values()


def main() -> int:
    parser = lab_option_parser(__doc__)
    parser.add_argument("--load-seconds", type=float, default=600, metavar="S", help="length of the heavy load (default: 600)")
    parser.add_argument("--load-rate", type=int, metavar="N", help="limit SET and GET to N per second each; needs Valkey (default: no limit)")
    parser.add_argument("--previous", type=os.path.abspath, metavar="FILE", help="program to upgrade from (default: build the last release)")
    options = parser.parse_args()
    names = select(parser, options, CASES)
    if not options.previous and any(CASES[name].work is upgrade for name in names):
        options.previous = released_binary()
    prepare_labs(options.peer)
    return run_cases(names, options, lambda name: in_lab(partial(play, CASES[name], options)))
