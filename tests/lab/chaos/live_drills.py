"""Checks that live drills cost an application no acknowledged write.

Each case runs one kind of drill repeatedly on one fleet from `vedette init`, while an application writes without WAIT. After each
drill, every acknowledged write must be on the master, and the drill must have passed. A planned drill must send nothing to a pager.
Needs network namespaces, openssl and a C compiler. KEEP=1 keeps the logs of the cases that fail.
"""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from tests.lab.cases import (
    Result,
    in_lab,
    lab_option_parser,
    positive,
    prepare_labs,
    run_cases,
    select,
)
from tests.lab.chaos.default_fleet import DefaultFleet
from tests.lab.chaos.fleets import HOOK_PORT
from tests.lab.fleet import GROUP, PASSWORD
from tests.lab.machines import Lab, Machine
from tests.lab.resp import Connection, ReplyError, ask, wait_for

BATCH_WRITES = 50
BATCH_PAUSE_S = 0.2
# A crash finds writes that only the master has if the master is busy, so the clients speed up shortly before the fault.
BURST_AFTER_S, BURST_S, BURST_PAUSE_S = 0.8, 1.0, 0.002
VALUE = "x" * 300
# Two clients move on quickly. The third outwaits a hang, and so gets whatever the old master acknowledges afterwards.
CLIENT_TIMEOUTS_S = (1, 2, 20)
# RestartSec of the server's systemd unit.
RESTART_AFTER_S = 0.5
HEALTHY_WITHIN_S = 60
# Longer than a problem must last to raise an alert.
ALERT_WITHIN_S = 10
KEY = "jobs"


@dataclass(frozen=True)
class Case:
    scenario: str
    mode: str = "async"
    stock: bool = False
    cluster: bool = False


SCENARIOS = ("planned", "kill", "hang")
CASES = {
    **{f"{scenario}/{mode}": Case(scenario, mode) for mode in ("async", "sync") for scenario in SCENARIOS},
    **{f"{scenario}/cluster": Case(scenario, cluster=True) for scenario in SCENARIOS},
    # Stock servers have no command that crashes them for a drill.
    "planned/stock": Case("planned", stock=True),
}
pages: list[str] = []


class Pager(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        pages.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")


class DrilledFleet(DefaultFleet):
    def __init__(self, lab: Lab, case: Case) -> None:
        super().__init__(lab, "vedette+redis" if case.stock else "vedette", case.mode, ("--shards", "1") if case.cluster else ())
        self.group = "shard-1" if case.cluster else GROUP

    def data_config(self, machine: Machine) -> None:
        super().data_config(machine)
        with open(self.conf(machine), "a") as file:
            file.write("enable-drill-command yes\n" if self.bundled else "repl-diskless-sync-delay 0\n")

    def our_sentinel(self, machine: Machine) -> str:
        key, url = Path(self.lab.dir, "pagerduty.key"), f"http://{self.host()}:{HOOK_PORT}"
        key.touch(0o600)
        key.write_text("0" * 32 + "\n")
        return super().our_sentinel(machine) + (
            f'webhooks:\n  - {{ name: pagerduty, format: pagerduty, url: "{url}/pagerduty", key-file: {key} }}\n'
            f'  - {{ name: alertmanager, format: alertmanager, url: "{url}/alertmanager" }}\n'
        )

    def start(self) -> None:
        self.start_servers()
        self.start_sentinels()

    def await_readiness(self, scenario: str) -> None:
        words = ("SENTINEL", "DRILL", "START", self.group, scenario, "COOL-DOWN-SECONDS", 0, "DRYRUN")
        wait_for("a drill is allowed", lambda: ask(self.address(self.sentinels[0]), *words, timeout=5), HEALTHY_WITHIN_S)

    def is_drill_running(self) -> bool:
        return bool(ask(self.address(self.sentinels[0]), "SENTINEL", "DRILL", "STATUS", timeout=2))

    def connect_to_master(self, timeout: float) -> Connection:
        named = ask(self.address(self.sentinels[0]), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.group, timeout=2)
        if not named:
            raise ConnectionError("the sentinel names no master")
        return Connection((named[0], int(named[1])), timeout, PASSWORD)

    def restart_crashed_servers(self) -> None:
        for machine in self.data:
            if machine.processes[machine.name].poll() is not None:
                time.sleep(RESTART_AFTER_S)
                self.start_data(machine)


def write_until(stopped: threading.Event, burst: threading.Event, fleet: DrilledFleet, timeout: float) -> list[str]:
    """Returns the fields whose write was acknowledged."""
    acknowledged: list[str] = []
    connection, sent = None, 0
    while not stopped.wait(BURST_PAUSE_S):
        burst.wait(BATCH_PAUSE_S)
        fields = [f"{timeout}:{number}" for number in range(sent, sent + BATCH_WRITES)]
        sent += BATCH_WRITES
        try:
            connection = connection or fleet.connect_to_master(timeout)
            connection.socket.sendall("".join(f"HSET {KEY} {field} {VALUE}\r\n" for field in fields).encode())
            for field in fields:
                connection.reply()
                acknowledged.append(field)
        except (OSError, ReplyError):
            if connection:
                connection.close()
            connection = None
    if connection:
        connection.close()
    return acknowledged


def drill_once(fleet: DrilledFleet, scenario: str) -> tuple[int, int, str]:
    """Returns the numbers of acknowledged and of lost writes, and why the drill did not pass, if it did not."""
    stopped, burst = threading.Event(), threading.Event()
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(write_until, stopped, burst, fleet, timeout) for timeout in CLIENT_TIMEOUTS_S]
        drill = pool.submit(fleet.cli, "drill", scenario, "--live", "--yes", "--json", "--cool-down", "0")
        try:
            wait_for("the drill begins", lambda: drill.done() or fleet.is_drill_running(), HEALTHY_WITHIN_S)
            burst_at = time.monotonic() + BURST_AFTER_S
            while not drill.done():
                (burst.set if 0 < time.monotonic() - burst_at < BURST_S else burst.clear)()
                fleet.restart_crashed_servers()
                time.sleep(0.05)
        finally:
            stopped.set()
    acknowledged, done = {field for client in clients for field in client.result()}, drill.result()
    fleet.await_readiness(scenario)
    master = fleet.connect_to_master(30)
    lost = acknowledged - set(master.call("HKEYS", KEY))
    master.call("UNLINK", KEY)
    master.close()
    # Otherwise each restart would replay all earlier drills.
    for machine in fleet.data:
        ask(fleet.address(machine), "BGREWRITEAOF", password=PASSWORD)
    if done.returncode:
        return len(acknowledged), len(lost), json.loads(done.stdout)[0]["summary"] if done.stdout else done.stderr.strip()
    return len(acknowledged), len(lost), "" if acknowledged else "the application wrote nothing"


def play(case: Case, rounds: int, lab: Lab, result: Result) -> None:
    fleet = DrilledFleet(lab, case)
    threading.Thread(target=ThreadingTCPServer((fleet.host(), HOOK_PORT), Pager).serve_forever, daemon=True).start()
    fleet.start()
    wait_for("the fleet is healthy", lambda: fleet.cli("status").returncode == 0, HEALTHY_WITHIN_S)
    fleet.await_readiness(case.scenario)
    # A slow start may have raised alerts.
    time.sleep(ALERT_WITHIN_S)
    pages.clear()
    total = number = refusals = 0
    while number < rounds:
        acknowledged, lost, failure = drill_once(fleet, case.scenario)
        total += acknowledged
        # One late reply on a busy machine makes the leader refuse a drill.
        if "is not safe now" in failure and not lost and refusals < rounds:
            refusals += 1
            continue
        number += 1
        if lost:
            result.failures.append(f"drill {number} lost {lost} of {acknowledged} acknowledged writes")
        if failure:
            result.failures.append(f"drill {number} did not pass: {failure}")
    result.facts.append(f"{rounds} drills, {total} acknowledged writes, {refusals} refused starts")
    if case.scenario == "planned":
        time.sleep(ALERT_WITHIN_S)
        result.failures += [f"paged: {page}" for page in pages[:3]]
        fleet.cli("webhooks", "test", "pagerduty")
        wait_for("a test message reaches the pager", lambda: pages, ALERT_WITHIN_S)


def main() -> int:
    parser = lab_option_parser(__doc__)
    parser.add_argument("--rounds", type=positive, default=30, metavar="N", help="number of drills in each case (default: 30)")
    options = parser.parse_args()
    names = select(parser, options, CASES)
    prepare_labs(options.peer)
    return run_cases(names, options, lambda name: in_lab(partial(play, CASES[name], options.rounds)))
