"""Plays ordinary incidents against Vedette and Valkey Sentinel, both with default settings except for down-after.

Reports the longest time without writes, the confirmed writes that were lost, and the operator's steps. The exit status is 1
if a trial does not finish, or if Vedette waits or loses a confirmed write in an incident that does not declare it.
Needs network namespaces and a C compiler. KEEP=1 keeps the logs of failed trials, and KEEP=all those of every trial.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections import Counter
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from tests.lab.cases import in_children, prepare_labs
from tests.lab.chaos import checks, masters, tables
from tests.lab.chaos.default_fleet import DefaultFleet
from tests.lab.chaos.fleets import DOWN_AFTER_MS
from tests.lab.chaos.incident_scenarios import INCIDENTS, Incident, await_durability
from tests.lab.machines import Lab
from tests.lab.network import enter_namespaces
from tests.lab.programs import PEERS, peer_version

SYSTEMS = ("vedette", "sentinel")
PACE_MS = 50
# Long enough for an fsync, and for the sentinels to read the master's replicas and command statistics.
WARM_UP_S = 3


@dataclass
class Result:
    outage_s: float | None = None
    confirmed: int = 0
    lost: int = 0
    missed_deadline: bool = False
    steps: list[str] = field(default_factory=list)
    # Vedette's status at each missed deadline.
    problems: list[dict[str, Any]] = field(default_factory=list)
    error: str = ""


def failures(name: str, system: str, result: Result) -> list[str]:
    incident = INCIDENTS[name]
    reasons = [result.error] if result.error else []
    if system == "vedette":
        if result.missed_deadline and not incident.at_stake:
            reasons.append("waited although the incident declares no write at stake")
        forced_as_declared = result.steps and incident.at_stake
        if result.lost and not incident.allowed_loss and not forced_as_declared:
            reasons.append(f"lost {result.lost} confirmed writes")
    return reasons


def play(fleet: DefaultFleet, incident: Incident, deadline_s: float, result: Result) -> None:
    def await_writes() -> None:
        if fleet.serves_within(deadline_s + (incident.delay_s if fleet.vedette else 0)):
            return
        result.missed_deadline = True
        if fleet.vedette:
            problems = fleet.problems()
            result.problems += problems
            result.steps += fleet.run_force_step(problems)
        else:
            result.steps += fleet.repair_redis_sentinel(deadline_s)
        if not fleet.serves_within(deadline_s):
            raise TimeoutError("no writes after the operator's steps" if result.steps else "no writes, and no force step is offered")

    fleet.start()
    await_durability(fleet)
    if incident.prepare:
        incident.prepare(fleet)
    if not incident.clients_use_wait:
        os.environ["CHAOS_NO_WAIT"] = "1"
    fleet.start_clients(pace_ms=PACE_MS)
    time.sleep(WARM_UP_S)
    began = time.monotonic()
    incident.play(fleet, await_writes)
    # Lets the clients reconnect, so that their history shows the end of the outage.
    time.sleep(2)
    ended = time.monotonic()
    history = fleet.end_clients()
    if fleet.vedette and incident.mode == "sync-disk":
        # Every acknowledged write is confirmed in this mode, with or without WAIT.
        history = [[*record[:7], record[5] == "ok"] for record in history]
    _, _, result.confirmed, result.lost = checks.losses(history, fleet.holds())
    result.outage_s = masters.outage_s(history, "c1", began, ended)
    if incident.clients_use_wait and not result.confirmed:
        raise RuntimeError("no write was confirmed, so the loss check proves nothing")


def trial(name: str, system: str, deadline_s: float) -> Result:
    enter_namespaces()
    incident, result, lab = INCIDENTS[name], Result(), Lab(True)
    fleet_system = "redis-sentinel" if system == "sentinel" else "vedette+redis" if incident.stock else "vedette"
    try:
        play(DefaultFleet(lab, fleet_system, incident.mode), incident, deadline_s, result)
    except (OSError, RuntimeError, subprocess.SubprocessError) as error:
        result.error = f"{type(error).__name__}: {error}"
    finally:
        keep = os.environ.get("KEEP")
        lab.close(keep == "all" or bool(keep and failures(name, system, result)))
    return result


def cells(result: Result) -> list[str]:
    steps = ", ".join(f"`{step}`" + (f" x{count}" if count > 1 else "") for step, count in Counter(result.steps).items()) or "none"
    if result.error:
        return ["unfinished", "unknown", steps]
    return [tables.seconds(result.outage_s), f"{result.lost} of {result.confirmed}", steps]


def write_at_stake(incident: Incident, result: Result | None) -> str:
    if result and result.missed_deadline:
        return incident.at_stake or "NONE DECLARED"
    return f"none; the anti-flap limit adds {incident.delay_s} s" if result and incident.delay_s else ""


def table(results: dict[tuple[str, str], Result], names: list[str], systems: list[str]) -> str:
    head = [f"{system}: {column}" for system in systems for column in ("without writes", "confirmed writes lost", "operator's steps")]
    rows = [["incident", "mode", *head, "write at stake while Vedette waits"], ["---"] * (len(head) + 3)]
    for name in names:
        incident = INCIDENTS[name]
        figures = [cell for system in systems for cell in cells(results[name, system])]
        mode = incident.mode + (", stock" if incident.stock else "")
        rows.append([name, mode, *figures, write_at_stake(incident, results.get((name, "vedette")))])
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="INCIDENT", help="incidents to play (default: all)")
    parser.add_argument("--list", action="store_true", help="describe the incidents and exit")
    parser.add_argument("--only", choices=SYSTEMS, help="run one system")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="number of fleets that run at the same time (default: 1)")
    parser.add_argument("--deadline", type=float, default=20, metavar="S", help="seconds until the operator acts (default: 20)")
    parser.add_argument("--peer", choices=PEERS, default="valkey9", help="stock server and sentinel in target/peers (default: valkey9)")
    parser.add_argument("--json", metavar="FILE", help="write [incident, system, result] for every trial")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in INCIDENTS]:
        parser.error(f"unknown incident {', '.join(unknown)}; see --list")
    if options.jobs < 1 or options.deadline <= 0:
        parser.error("--jobs and --deadline must be positive")
    return options


def main() -> int:
    options = parse_options()
    names = list(dict.fromkeys(options.names or INCIDENTS))
    systems = [options.only] if options.only else list(SYSTEMS)
    if options.list:
        for name in names:
            print(f"{name} ({INCIDENTS[name].mode}): {INCIDENTS[name].description}")
        return 0
    prepare_labs(options.peer)
    trials, results = [(name, system) for name in names for system in systems], {}
    for key, result, _ in in_children(lambda key: trial(*key, options.deadline), trials, options.jobs):
        results[key] = result or Result(error="the trial's process ended without a result")
        print(f"{' '.join(key)}: {'; '.join([*cells(results[key]), *failures(*key, results[key])])}", file=sys.stderr, flush=True)
    if options.json:
        Path(options.json).write_text(json.dumps([(*key, asdict(result)) for key, result in results.items()]))
    print(f"{peer_version()}, down-after {DOWN_AFTER_MS} ms, deadline {options.deadline:g} s, load {os.getloadavg()[1]:.1f}\n")
    print(table(results, names, systems))
    failed = {key: reasons for key, result in results.items() if (reasons := failures(*key, result))}
    for (name, system), reasons in failed.items():
        print(f"FAILED {name} {system}: {', '.join(reasons)}")
    return 1 if failed else 0
