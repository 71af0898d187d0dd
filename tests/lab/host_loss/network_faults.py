"""Faults of the network that the master must outlast. Each lasts for `seconds`, verifies its effect, and describes it."""

import contextlib
import itertools
import math
import random
import re
import statistics
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.lab.host_loss import links
from tests.lab.host_loss.checks import Fault, require, rounds
from tests.lab.host_loss.fleet import HostLossFleet
from tests.lab.host_loss.process_faults import (
    RECOVERY_S,
    STALL_S,
    master_process,
    stopped,
)
from tests.lab.machines import Machine

# Each cut outlasts host-timeout, and the pause lets its sentinel connect again.
TURN_CUT_MS, TURN_PAUSE_S = 1500, 1.2
BULK_BYTES = 500_000
BULK_CONNECTIONS = 8


def lose_packets(percent: int, fleet: HostLossFleet, seconds: float, meanwhile: Fault | None = None) -> str:
    facts = []
    with links.link_filter(fleet.master_host, f"numgen random mod 100 < {percent}") as link:
        if meanwhile:
            facts.append(meanwhile(fleet, seconds))
        else:
            time.sleep(seconds)
        packets = link.packets()
    for direction in ("in", "out"):
        seen, dropped = packets[f"{direction}_seen"], packets[f"{direction}_dropped"]
        expected = seen * percent / 100
        facts.append(f"{direction}: dropped {dropped} of {seen} packets")
        require(dropped and abs(dropped - expected) < 6 * math.sqrt(expected), facts[-1])
    return ", ".join(facts)


def measure_round_trips(host: Machine, seconds: float) -> tuple[float, str]:
    """The median in milliseconds, and a description."""
    samples = []
    for _ in rounds(seconds):
        # This ends before a lost SYN is repeated.
        samples.append(links.round_trip_s(host, 0.9))
        time.sleep(0.2)
    require(any(samples), "the host answered no probe")
    median_ms = 1000 * statistics.median(filter(None, samples))
    return median_ms, f"round trip {median_ms:.0f} ms, {samples.count(None)} of {len(samples)} probes unanswered"


def delay(round_trip_ms: int, fleet: HostLossFleet, seconds: float) -> str:
    fleet.master_host.set_round_trip(round_trip_ms, prioritize=True)
    measured, fact = measure_round_trips(fleet.master_host, seconds)
    fleet.master_host.set_round_trip(0)
    require(measured >= round_trip_ms, fact)
    return fact


def saturate(directions: Sequence[str], fleet: HostLossFleet, seconds: float) -> str:
    bulk, is_done = b"x" * BULK_BYTES, threading.Event()
    # A large write would also fill the way out, with its copies for the replicas.
    requests = {"out": ("GET", "bulk"), "in": ("EXISTS", bulk)}

    def transfer(direction: str) -> None:
        with contextlib.closing(fleet.connect_to_master()) as connection:
            while not is_done.is_set():
                connection.call(*requests[direction])

    with contextlib.closing(fleet.connect_to_master()) as connection:
        connection.call("SET", "bulk", bulk)
    bottleneck, flows = links.Bottleneck(fleet.master_host), [*directions] * BULK_CONNECTIONS
    with ThreadPoolExecutor(len(flows)) as threads, bottleneck.limited():
        transfers = [threads.submit(transfer, direction) for direction in flows]
        try:
            measured, fact = measure_round_trips(fleet.master_host, seconds)
            counters = {direction: bottleneck.statistics(direction) for direction in directions}
        finally:
            is_done.set()
    facts = [fact]
    require(measured > links.QUEUE_MS / 4, facts[-1])
    for direction, counter in counters.items():
        share = counter["bytes"] / (links.RATE_BYTES_PER_S * seconds)
        facts.append(f"{direction}: {share:.0%} of the rate, dropped {counter['drops']} of {counter['drops'] + counter['packets']} packets")
        require(share > 0.5 and counter["drops"], facts[-1])
    facts += [f"a transfer failed: {error}" for error in {repr(it.exception()) for it in transfers if it.exception()}]
    return ", ".join(facts)


def interrupt(gap_ms: int, fleet: HostLossFleet, seconds: float, stops_master: bool = False) -> str:
    """The kernel ends each gap, so that a busy test machine cannot lengthen it."""
    host, silent = fleet.master_host, []
    with links.link_filter(host, "{port} @cut", "set cut { type ifname; flags timeout; }") as link:
        for _ in rounds(seconds):
            link.add_element("cut", f'"v{host.name}" timeout {gap_ms}ms')
            with stopped(master_process(fleet)) if stops_master else contextlib.nullcontext():
                silent.append(links.round_trip_s(host, gap_ms / 1000) is None)
                time.sleep(STALL_S - gap_ms / 1000 if stops_master else 0)
            # The gaps begin at every phase of the sentinels' probes.
            time.sleep(random.uniform(1, 2))
        packets = link.packets()
    fact = f"{len(silent)} gaps, {sum(silent)} unanswered probes, dropped {packets['in_dropped']} packets in and {packets['out_dropped']} out"
    require(any(silent) and packets["in_dropped"] and packets["out_dropped"], fact)
    return fact


def replication_ports(fleet: HostLossFleet) -> dict[Machine, int]:
    """The source port of each replica's connection, which tells it from those of the sentinel on the same host."""
    with contextlib.closing(fleet.connect_to_master()) as connection:
        clients = connection.call("CLIENT", "LIST", "TYPE", "replica")
    ports = {fleet.host_at(address): int(address[1]) for address in re.findall(r" addr=([\d.]+):(\d+)", clients)}
    require(set(ports) == set(fleet.replica_hosts), f"the master's replicas are {clients}")
    return ports


def cut_from_master(fleet: HostLossFleet, seconds: float, sentinels: Sequence[Machine], cuts_replicas: bool = False) -> str:
    """Drops both directions between the master's port and these sentinels. The sentinels still reach each other."""
    (master_ip, master_port), replica_ports = fleet.master_address, replication_ports(fleet)
    # For each connection's name, its host and a condition on its port there.
    cuts = {f"sentinel_{host.name}": (host, f"!= {replica_ports.get(host, 0)}") for host in sentinels}
    if cuts_replicas:
        cuts |= {f"replica_{host.name}": (host, str(port)) for host, port in replica_ports.items()}
    conditions: dict[Machine, dict[str, str]] = {host: {} for host in fleet.hosts}
    for name, (host, port) in cuts.items():
        conditions[fleet.master_host][f"from_{name}"] = f"ip saddr {host.ip} tcp sport {port} tcp dport {master_port}"
        conditions[host][f"to_{name}"] = f"ip saddr {master_ip} tcp sport {master_port} tcp dport {port}"
    with contextlib.ExitStack() as stack:
        filters = [stack.enter_context(links.input_filter(host, conditions[host])) for host in fleet.hosts]
        time.sleep(seconds)
        packets = {name: count for it in filters for name, count in it.packets().items()}
    dropped = {name: packets[f"from_{name}"] + packets[f"to_{name}"] for name in cuts}
    fact = "dropped packets: " + ", ".join(f"{count} of {name}" for name, count in dropped.items())
    require(all(dropped.values()), fact)
    return fact


def cut_leader(fleet: HostLossFleet, seconds: float) -> str:
    return cut_from_master(fleet, seconds, [fleet.leader()])


def cut_follower(fleet: HostLossFleet, seconds: float) -> str:
    leader = fleet.leader()
    return cut_from_master(fleet, seconds, [host for host in fleet.replica_hosts if host is not leader])


def cut_leader_and_replicas(fleet: HostLossFleet, seconds: float) -> str:
    """No replica hears the master, so only the quorum prevents a failover."""
    return cut_from_master(fleet, seconds, [fleet.leader()], cuts_replicas=True)


def cut_all_sentinels(fleet: HostLossFleet, seconds: float) -> str:
    """The quorum is reached, so only the replicas prevent a failover."""
    return cut_from_master(fleet, seconds, fleet.hosts)


def cut_in_turn(fleet: HostLossFleet, seconds: float) -> str:
    """While the master is stopped, its port is cut off from one other host and then from the next, so never from a quorum.

    After its cut, a sentinel reaches the master's kernel again, but completes no TLS handshake.
    """
    host = fleet.master_host
    condition = f"ip saddr @cut tcp dport {fleet.master_address[1]}"
    with links.link_filter(host, condition, "set cut { type ipv4_addr; flags timeout; }") as link:
        dropped = [0]
        for _ in rounds(seconds):
            with stopped(master_process(fleet)):
                for other in fleet.replica_hosts:
                    link.add_element("cut", f"{other.ip} timeout {TURN_CUT_MS}ms")
                    time.sleep(TURN_CUT_MS / 1000 + TURN_PAUSE_S)
                    dropped.append(link.packets()["in_dropped"])
            time.sleep(RECOVERY_S)
    counts = [after - before for before, after in itertools.pairwise(dropped)]
    fact = f"{len(counts)} cuts, dropped {sum(counts)} packets"
    require(all(counts[:2]), fact)
    return fact
