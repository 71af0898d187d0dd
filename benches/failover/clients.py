"""Measures how long real clients cannot write after a fault, on a fleet as `vedette init --tls` writes it, and on Valkey Sentinel.

    python3 -m benches.failover.clients [--runs 3] [--fault power-loss] [--path proxy] [--client redis-py]

It needs permission to create network namespaces. Each measurement has a new fleet of three hosts. The master is on the first host of the
clients' lists, so a fault of its host also silences the sentinel that they ask first. Nothing restarts what has failed.

Faults:
  crash              SIGKILL for the master
  hang               SIGSTOP for the master
  power-loss         its host is disconnected without notice, and that host's processes are killed
  power-loss-leader  the same, with the Raft leader on that host; in the other faults, the leader is elsewhere
  network-loss       its host is disconnected without notice, and keeps running

Paths:
  sentinel  `init --tls`. The libraries run the Sentinel examples of docs/clients.md. `deadline` is a client that waits 100 ms for each
            step, and after an error asks the sentinels in turn.
  proxy     `init --tls --proxy`. The libraries have default settings, and use the proxy of another host.

Valkey gets the same certificates, passwords, AOF and down-after, and follows Vedette in each run. It has no proxy, so the same libraries use their
Sentinel examples there. It has no leader between failovers, so both power losses are compared with the same measurements.

All clients write during the same fault, each every 10 ms. The outage is a client's longest time between two acknowledged writes, from the
fault until 1 s after all have written to the new master.
"""

import argparse
import collections
import itertools
import math
import os
import random
import statistics
import sys
import time
from contextlib import suppress
from typing import NamedTuple

from benches.failover.valkey_fleet import ValkeyFleet
from tests.lab.cases import Result, in_children, in_lab, positive, prepare_labs
from tests.lab.examples.applications import (
    LIBRARIES,
    SENTINEL_VARIABLES,
    Application,
    install_libraries,
    start_writer,
)
from tests.lab.examples.fleet import ManualFleet
from tests.lab.machines import Lab
from tests.lab.programs import peer_version, python
from tests.lab.resp import wait_for

FAULTS = {
    "crash": ManualFleet.crash,
    "hang": ManualFleet.hang,
    "power-loss": ManualFleet.power_off,
    "power-loss-leader": ManualFleet.power_off,
    "network-loss": ManualFleet.disconnect,
}
PATHS = {"sentinel": (), "proxy": ("--proxy",)}
DEADLINE_CLIENT = "deadline"
CLIENTS = (DEADLINE_CLIENT, *LIBRARIES)
GIVE_UP_S = 30


class Trial(NamedTuple):
    path: str
    fault: str
    system: str

    def of_valkey(self) -> "Trial":
        return Trial(self.path, self.fault.removesuffix("-leader"), "Valkey")


class Measurement(NamedTuple):
    down_after_ms: int
    # By client. It is infinite for one that did not write again within GIVE_UP_S.
    outage_s: dict[str, float]


def clients_of(path: str, chosen: list[str]) -> list[str]:
    return [client for client in chosen if path == "sentinel" or client != DEADLINE_CLIENT]


def start_client(fleet: ManualFleet, client: str, through_proxy: bool) -> Application:
    if client != DEADLINE_CLIENT:
        return start_writer(fleet, client, client, through_proxy)
    argv = [*python("benches.failover.deadline_client"), client, *(host.ip for host in fleet.hosts)]
    return Application(fleet, client, argv, SENTINEL_VARIABLES)


def longest_pause(times: list[float], since: float) -> float:
    return max(later - earlier for earlier, later in itertools.pairwise(times) if later > since)


def run_trial(lab: Lab, trial: Trial, clients: list[str]) -> Measurement:
    is_vedette = trial.system == "Vedette"
    fleet = (ManualFleet if is_vedette else ValkeyFleet)(lab, *PATHS[trial.path])
    fleet.start()
    victim = fleet.hosts[0]
    wants_leader = trial.fault.endswith("-leader")
    if is_vedette and (fleet.leader() is victim) != wants_leader:
        fleet.move_leader_to(victim if wants_leader else random.choice(fleet.hosts[1:]))
    writers = [start_client(fleet, client, is_vedette and trial.path == "proxy") for client in clients]
    wait_for("every client writes", lambda: all(writer.acknowledgements() for writer in writers), GIVE_UP_S)
    if is_vedette and (fleet.leader() is victim) != wants_leader:
        raise RuntimeError("the Raft leader has moved before the fault")
    # The time to detect a fault depends on when it falls between two probes.
    time.sleep(random.uniform(0.5, 1.5))

    began = time.monotonic()
    FAULTS[trial.fault](fleet, victim)
    # The logs are read instead of the servers, which should get no further connections meanwhile. A reply that was
    # under way at the fault is one acknowledgement, so a second one comes from the new master.
    caused = time.monotonic()

    def resumed() -> list[Application]:
        return [writer for writer in writers if sum(moment > caused for moment in writer.acknowledgements()) >= 2]

    with suppress(TimeoutError):
        wait_for("every client writes again", lambda: len(resumed()) == len(writers), GIVE_UP_S)
    time.sleep(1)
    if recovered := resumed():
        # Without a failover, these were not the outages of this fault.
        fleet.await_successor(victim, 1)
    ended = time.monotonic()
    outages = {it.name: longest_pause([*it.acknowledgements(), ended], began) if it in recovered else math.inf for it in writers}
    return Measurement(fleet.down_after_ms, outages)


def measure(trial: Trial, clients: list[str]) -> Measurement | None:
    found: list[Measurement] = []

    def play(lab: Lab, result: Result) -> None:
        found.append(run_trial(lab, trial, clients))
        # This lets KEEP=1 keep the logs.
        result.failures += [f"{client} did not write again" for client, seconds in found[0].outage_s.items() if math.isinf(seconds)]

    result = in_lab(play)
    for line in result.failures + result.details:
        print(f"{' '.join(trial)}: {line}", flush=True)
    return found[0] if found else None


def seconds_text(seconds: float) -> str:
    return f"over {GIVE_UP_S}" if math.isinf(seconds) else f"{seconds:.2f}"


def summary(samples: list[float]) -> str:
    return "{} ({} to {})".format(*map(seconds_text, (statistics.median(samples), min(samples), max(samples)))) if samples else "none"


def ratio(ours: list[float], theirs: list[float]) -> str:
    medians = [statistics.median(samples or [math.inf]) for samples in (ours, theirs)]
    return f"{medians[0] / medians[1]:.2f}" if all(map(math.isfinite, medians)) else "none"


def print_table(path: str, faults: list[str], clients: list[str], found: dict[Trial, list[Measurement]]) -> None:
    down_after = next((it.down_after_ms for trial, measurements in found.items() if trial.path == path for it in measurements), None)
    print(f"\n`{' '.join(['vedette init --tls', *PATHS[path]])}`, down-after {down_after} ms:\n")
    print("| Fault | Client | Vedette | Valkey Sentinel | Ratio |\n|---|---|--:|--:|--:|")
    for fault, client in itertools.product(faults, clients):
        trial = Trial(path, fault, "Vedette")
        ours, theirs = ([it.outage_s[client] for it in found[key]] for key in (trial, trial.of_valkey()))
        print(f"| {fault} | {client} | {summary(ours)} | {summary(theirs)} | {ratio(ours, theirs)} |")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=positive, default=3, help="measurements for each cell (default: 3)")
    parser.add_argument("--jobs", type=positive, default=2, help="fleets that run at the same time; they mostly wait (default: 2)")
    for name, choices in (("fault", FAULTS), ("path", PATHS), ("client", CLIENTS)):
        parser.add_argument(f"--{name}", choices=choices, action="append", help="can be repeated (default: all)")
    options = parser.parse_args()
    faults, clients = (list(dict.fromkeys(it)) for it in (options.fault or FAULTS, options.client or CLIENTS))
    paths = [path for path in dict.fromkeys(options.path or PATHS) if clients_of(path, clients)]
    if not paths:
        parser.error(f"the client {DEADLINE_CLIENT} runs only on the path sentinel")
    prepare_labs("valkey9")
    install_libraries()

    ours = [Trial(path, fault, "Vedette") for path in paths for fault in faults]
    trials = list(dict.fromkeys(it for trial in ours for it in (trial, trial.of_valkey())))
    found: dict[Trial, list[Measurement]] = collections.defaultdict(list)
    has_failed = False
    for trial, measurement, seconds in in_children(lambda it: measure(it, clients_of(it.path, clients)), trials * options.runs, options.jobs):
        if measurement is None:
            has_failed = True
            continue
        found[trial].append(measurement)
        has_failed |= trial.system == "Vedette" and math.inf in measurement.outage_s.values()
        outages = ", ".join(f"{client} {seconds_text(outage)}" for client, outage in measurement.outage_s.items())
        print(f"{trial.path:9}{trial.fault:18}{trial.system:8}{outages} ({seconds:.0f} s)", flush=True)

    print(f"\n`{' '.join(['python3 -m benches.failover.clients', *sys.argv[1:]])}`, {time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores, {peer_version()}.")
    print(f"Seconds without writes: median (smallest to largest) of {options.runs} runs. The ratio divides Vedette's median by Valkey's.")
    for path in paths:
        print_table(path, faults, clients_of(path, clients), found)
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
