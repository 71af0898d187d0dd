"""The table of cases, and what each kind of case requires of the fleet."""

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from tests.lab.cases import Result
from tests.lab.fleet import READY_WITHIN_S, Json
from tests.lab.host_loss import links, network_faults, process_faults
from tests.lab.host_loss.checks import Fault, require
from tests.lab.host_loss.fleet import (
    DOWN_AFTER,
    HOST_TIMEOUT,
    POLL_S,
    HostLossFleet,
    Setup,
)
from tests.lab.host_loss.writer import Writer
from tests.lab.machines import Lab
from tests.lab.network import Bridge
from tests.lab.resp import wait_for

LONG_DOWN_AFTER_S = 50
# Down-after counts from the last reply, which precedes the fault.
BEFORE_DOWN_AFTER_S = LONG_DOWN_AFTER_S - 10
LONG_DOWN_AFTER = {DOWN_AFTER: 1000 * LONG_DOWN_AFTER_S}
# The planned switchover of a slow master would take the master away from the fault.
KEEP_SLOW_MASTER = {"switchover-when-slow": "no"}
FLAP_S = 2
# More than failovers-max, so that the anti-flap limit would be reached if each outage moved the master.
FLAPS_MIN = 5


@dataclass(frozen=True)
class Case:
    play: Fault
    failovers: int = 0
    setup: Setup = field(default_factory=Setup)
    settings: Json = field(default_factory=dict)
    host_returns: bool = True


def cut_network(fleet: HostLossFleet) -> None:
    Bridge.detach(f"v{fleet.master_host.name}")
    require(links.round_trip_s(fleet.master_host, 0.3) is None, "the host still answers")


def cut_power(fleet: HostLossFleet) -> None:
    """The link goes first, because the kernel would close the connections of the killed processes."""
    Bridge.detach(f"v{fleet.master_host.name}")
    fleet.master_host.power_off()
    require(links.round_trip_s(fleet.master_host, 0.3) is None, "the host still answers")


def is_replaced_within(fleet: HostLossFleet, seconds: float) -> bool:
    def is_replaced() -> bool:
        time.sleep(POLL_S)
        return fleet.masters(fleet.replica_hosts[0])[fleet.group] != fleet.master_address

    with contextlib.suppress(TimeoutError):
        return wait_for("the master is replaced", is_replaced, seconds)
    return False


def lose_host(fault: Callable[[HostLossFleet], None], fleet: HostLossFleet, _: float) -> str:
    fault(fleet)
    if not is_replaced_within(fleet, BEFORE_DOWN_AFTER_S):
        raise RuntimeError(f"no failover within {BEFORE_DOWN_AFTER_S} s")
    return "replaced before down-after"


def lose_host_without_detection(fleet: HostLossFleet, _: float) -> str:
    cut_power(fleet)
    if is_replaced_within(fleet, BEFORE_DOWN_AFTER_S):
        raise RuntimeError(f"a failover before down-after, although {HOST_TIMEOUT} is 0")
    if not is_replaced_within(fleet, READY_WITHIN_S):
        raise RuntimeError("no failover after down-after")
    return "replaced only at down-after"


def flap(fleet: HostLossFleet, seconds: float) -> str:
    host, count = fleet.master_host, max(FLAPS_MIN, int(seconds / (2 * FLAP_S)))
    for _ in range(count):
        deadline = time.monotonic() + FLAP_S
        cut_network(fleet)
        time.sleep(max(0, deadline - time.monotonic()))
        fleet.lab.bridge.attach(f"v{host.name}")
        deadline = time.monotonic() + FLAP_S
        wait_for("the host answers again", lambda: links.round_trip_s(host, 0.3), READY_WITHIN_S)
        time.sleep(max(0, deadline - time.monotonic()))
    return f"{count} outages"


def describe(incident: Json) -> str:
    return f"{incident['id']}: {incident['cause']}, {incident['outcome']}, outage {incident['outage_ms']} ms"


def run(case: Case, seconds: float, lab: Lab, result: Result) -> None:
    fleet = HostLossFleet(lab, case.setup)
    fleet.start()
    fleet.configure(case.settings)
    with Writer(fleet) as writer:
        writer.await_writes()
        earlier, leader = {incident["id"] for incident in fleet.incidents()}, fleet.leader()
        if (leader is fleet.master_host) != case.setup.leader_on_master_host:
            raise RuntimeError(f"the leader has moved to {leader.name} before the fault")
        try:
            result.facts.append(case.play(fleet, seconds))
            if case.host_returns:
                fleet.await_healthy()
            writer.await_writes()
        finally:
            incidents = [incident for incident in fleet.incidents() if incident["id"] not in earlier]
            result.facts += map(describe, incidents)
            result.details += [f"{it['id']} {step['at_ms']} {step['step']}: {step['text']}" for it in incidents for step in it["steps"]]
            # An aborted failover counts too: it pauses replication and pages the operator.
            if len(incidents) != case.failovers:
                result.failures.append(f"{len(incidents)} failovers instead of {case.failovers}")
    if (writer.master != fleet.master_address) != bool(case.failovers):
        result.failures.append(f"the master {'has not' if case.failovers else 'has'} moved")
    if lost := writer.count_lost():
        result.failures.append(f"lost {lost} confirmed writes")
    result.facts.append(f"{len(writer.confirmed)} confirmed writes")
    if case.host_returns and (last := fleet.leader()) is not leader:
        result.facts.append(f"the leader has moved to {'the host of the first master' if last is fleet.master_host else 'another host'}")


def table(loss_percents: list[int]) -> dict[str, Case]:
    """The longest cases come first, so that the jobs end together."""
    cases = {"failover/turned-off": Case(lose_host_without_detection, 1, Setup(), LONG_DOWN_AFTER | {HOST_TIMEOUT: 0}, host_returns=False)}
    places = {"with-leader": True, "without-leader": False}
    for place, has_leader in places.items():
        for zones, has_zones in (("no-zones", False), ("zones", True)):
            cases[f"flapping/{zones}/{place}"] = Case(flap, 1, Setup(has_zones=has_zones, leader_on_master_host=has_leader))

    def add_harmless(name: str, play: Fault, settings: Json = KEEP_SLOW_MASTER, **setup: bool) -> None:
        cases[f"no-failover/{name}"] = Case(play, 0, Setup(**setup), settings)

    # Sentinels replace a connection that gives no reply for 5 s, and the new one then finds the queue full.
    add_harmless("accept-queue/long", partial(process_faults.fill_accept_queue, 14), KEEP_SLOW_MASTER | {DOWN_AFTER: 20_000})
    add_harmless("accept-queue/short", partial(process_faults.fill_accept_queue, process_faults.STALL_S))
    for percent in loss_percents:
        add_harmless(f"loss/{percent}", partial(network_faults.lose_packets, percent))
    heaviest = partial(network_faults.lose_packets, max(loss_percents))
    add_harmless(f"loss/{max(loss_percents)}-stock", heaviest, is_stock=True)
    # No replica hears a stopped master, so only its acknowledgements prevent a failover. Retransmissions lengthen each stall.
    add_harmless(f"loss/{max(loss_percents)}-sigstop", partial(heaviest, meanwhile=process_faults.stop_master), KEEP_SLOW_MASTER | LONG_DOWN_AFTER)
    add_harmless("delay/150-round-trip", partial(network_faults.delay, 150))
    add_harmless("delay/150-each-way", partial(network_faults.delay, 300))
    for name, directions in (("out", ["out"]), ("in", ["in"]), ("both", ["out", "in"])):
        add_harmless(f"saturated/{name}", partial(network_faults.saturate, directions))
    add_harmless("gaps/500", partial(network_faults.interrupt, 500))
    add_harmless("gaps/750-sigstop", partial(network_faults.interrupt, 750, stops_master=True))
    add_harmless("cut/in-turn-sigstop", network_faults.cut_in_turn, KEEP_SLOW_MASTER | LONG_DOWN_AFTER)
    add_harmless("cut/leader", network_faults.cut_leader)
    add_harmless("cut/follower", network_faults.cut_follower)
    add_harmless("cut/leader-and-replicas", network_faults.cut_leader_and_replicas)
    add_harmless("cut/all-sentinels", network_faults.cut_all_sentinels)
    add_harmless("cut/all-sentinels-stock", network_faults.cut_all_sentinels, is_stock=True)
    add_harmless("starved/master", partial(process_faults.starve, master=True))
    add_harmless("starved/sentinels", partial(process_faults.starve, sentinels=True))
    add_harmless("starved/both", partial(process_faults.starve, master=True, sentinels=True))
    add_harmless("stall/command", process_faults.run_slow_command, KEEP_SLOW_MASTER | LONG_DOWN_AFTER)
    add_harmless("stall/script", process_faults.run_long_script)
    add_harmless("stall/sigstop", process_faults.stop_master)

    setups = {"async": Setup(), "sync": Setup("sync"), "cluster": Setup(is_cluster=True), "stock": Setup(is_stock=True)}
    for name, fault in (("power", cut_power), ("network", cut_network)):
        for kind, setup in setups.items():
            for place, has_leader in places.items():
                placed = replace(setup, leader_on_master_host=has_leader)
                cases[f"failover/{name}/{kind}/{place}"] = Case(partial(lose_host, fault), 1, placed, LONG_DOWN_AFTER, host_returns=False)
    return cases
