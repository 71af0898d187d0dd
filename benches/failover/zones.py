"""Measures the loss of a zone, the cost of a standby zone, a switch of sites and a takeover. Needs root.

    python3 -m benches.failover.zones                                     # everything, in about 10 minutes
    python3 -m benches.failover.zones switch takeover --system cluster
    python3 -m benches.failover.zones power --layout two-sites --zone a --keep

Rows:
  power     each zone loses power, and with it all data that was not synced to disk
  cut       each zone is cut off from the others
  latency   p99 of a write with a standby, with its link cut, and in a fleet without one
  switch    a planned switch to the standby, and back
  takeover  the main site dies, the standby takes over, the main site returns, and the sites switch back

Each host is a network namespace. A round trip takes 2 ms between zones and 80 ms to the standby. Clients use the
transparent proxy of their host. `group` and `cluster` run the files of `vedette init --durability sync --proxy`.
`stock` runs redis-server, which has no such mode: its clients may see errors, and confirm their writes with WAIT.

The exit status is 1 after a lost write or a wrong state. A missed timing target is only marked.
The variable VEDETTE_BIN names the binary; without it, an optimized one is built.
"""

import argparse
import contextlib
import functools
import itertools
import json
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from benches.failover.zone_fleet import (
    LAYOUTS,
    PATIENCE_S,
    PROXY_PORT,
    STANDBY,
    SYSTEMS,
    Failure,
    Machine,
    Network,
    ZoneFleet,
    connect,
    require,
)
from benches.failover.zone_load import Load
from tests.lab import resp
from tests.lab.network import enter_namespaces
from tests.lab.programs import (
    PEER_HELP,
    PEERS,
    build_vedette,
    peer_version,
    select_peer,
)

ROWS = ("power", "cut", "latency", "switch", "takeover")
WARM_UP_S = 0.3
LATENCY_ROUND_S = 1.5

# Yields each line of its result as soon as it is known.
Row = Callable[[ZoneFleet], Iterator[str]]


def against(value: float, target: float, unit: str = " s") -> str:
    return f"{value:.2f}{unit} ({'target' if value <= target else 'MISSED:'} {target:g}{unit})"


def check_writes(fleet: ZoneFleet, load: Load, reader: Machine, may_lose_unconfirmed: bool = False) -> str:
    lost, errors = load.lost(reader), load.errors()
    confirmed = sum(map(load.is_confirmed, lost))
    text = f"{len(lost)} of {len(load.writes())} lost" + (f" ({confirmed} confirmed)" if lost else "") + f", {len(errors)} errors"
    require(not (confirmed if may_lose_unconfirmed else lost), text)
    require(fleet.is_stock or not errors, f"{text}: {errors[:3]}")
    return text


def lose_zone(zone: str, loses_power: bool, fleet: ZoneFleet) -> Iterator[str]:
    client = fleet.outside(zone)[0]
    target_s = fleet.down_after_s + 1
    with Load(fleet, client) as load:
        load.await_writes(WARM_UP_S)
        forecast = json.loads(fleet.operate(client, "explain", "--lose", zone, "--json"))
        before, began = fleet.masters(client), time.monotonic()
        # A host without power does not reset its connections, so the link goes first.
        fleet.cut(zone)
        if loses_power:
            fleet.kill(fleet.inside(zone), lose_unsynced=True)
        load.await_writes(target_s)
        after, outage_s, returned = fleet.masters(client), load.longest_pause_s(began), time.monotonic()
        fleet.heal()
        if loses_power:
            fleet.start_hosts(fleet.inside(zone))
        fleet.await_healthy()
        load.await_writes(0)
    writes = check_writes(fleet, load, client, may_lose_unconfirmed=True)
    outcomes = {group["group"]: group["outcome"] for group in forecast["groups"]}
    yield (
        f"{writes}, outage {against(outage_s, target_s)}, pause at its return {load.longest_pause_s(returned):.2f} s, "
        f"forecast {'/'.join(outcomes.values())}"
    )
    for name, master in before.items():
        is_right = (after[name] != master) == (outcomes[name] == "failover")
        require(is_right, f"the forecast for {name} was {outcomes[name]}, but its master was {master} and is {after[name]}")


def write_p99_ms(fleet: ZoneFleet) -> float:
    host, times = fleet.hosts[0], []
    with contextlib.closing(connect(host, (host.ip, PROXY_PORT), fleet.password, PATIENCE_S)) as connection:
        # The first write to a shard opens the proxy's connection.
        for tag in fleet.tags:
            connection.call("SET", tag, "x")
        tags, end = itertools.cycle(fleet.tags), time.monotonic() + LATENCY_ROUND_S
        while (began := time.monotonic()) < end or len(times) < 100:
            connection.call("SET", next(tags), "x" * 64)
            if fleet.is_stock:
                connection.call("WAIT", fleet.sync_quorum, 0)
            times.append(time.monotonic() - began)
    return statistics.quantiles(times, n=100)[-1] * 1000


def latency(system: str, rounds: int, fleet: ZoneFleet) -> Iterator[str]:
    baseline = ZoneFleet(fleet.lab, "three-zones", system)
    none, linked, cut = [], [], []
    for _ in range(rounds):
        none.append(write_p99_ms(baseline))
        linked.append(write_p99_ms(fleet))
        fleet.cut(STANDBY)
        # Two rounds cover the time before and after the sentinels notice.
        cut += [write_p99_ms(fleet), write_p99_ms(fleet)]
        fleet.heal()
        fleet.await_healthy()
    baseline.kill(baseline.hosts, lose_unsynced=False)
    for name, values in (("no standby", none), ("a standby", linked), ("its link cut", cut)):
        median = statistics.median(values)
        ratio = "" if values is none else f", ratio {against(median / statistics.median(none), 1.1, '')}"
        yield f"p99 with {name}: {median:.2f} ms (rounds from {min(values):.2f} to {max(values):.2f}){ratio}"


def switch_to(zone: str, fleet: ZoneFleet) -> str:
    main, standby = fleet.hosts[0], fleet.inside(STANDBY)[0]
    with Load(fleet, main) as in_main, Load(fleet, standby) as in_standby:
        in_main.await_writes(WARM_UP_S)
        in_standby.await_writes(0)
        began = time.monotonic()
        fleet.operate(main, "failover", fleet.name, "--to-zone", zone)
        fleet.await_healthy(is_switched=zone == STANDBY)
        settled_s = time.monotonic() - began
        in_main.await_writes(0)
        in_standby.await_writes(0)
    zones = {fleet.zone_of[fleet.host_at(master)] for master in fleet.masters(main).values()}
    require(zones == {zone}, f"after a switch to {zone}, the masters are in {zones}")
    clients = (
        f"client in {fleet.zone_of[host]}: {check_writes(fleet, load, host)}, pause {against(load.longest_pause_s(began), 1)}"
        for host, load in ((main, in_main), (standby, in_standby))
    )
    return f"to {zone}: {'; '.join(clients)}; votes moved and healthy after {settled_s:.1f} s"


def switch(fleet: ZoneFleet) -> Iterator[str]:
    yield switch_to(STANDBY, fleet)
    yield switch_to("a", fleet)


def takeover(fleet: ZoneFleet) -> Iterator[str]:
    main_site, standby = fleet.outside(STANDBY), fleet.inside(STANDBY)[0]
    old_masters = list(fleet.masters(standby).values())
    with Load(fleet, main_site[0]) as before:
        before.await_writes(2)
        fleet.cut(STANDBY)
        # With the unsynced data, the site would also lose the divergent writes that it has to save later.
        fleet.kill(main_site, lose_unsynced=False)
    # An operator acts only after the failure has been detected.
    time.sleep(fleet.down_after_s + 1)
    began = time.monotonic()
    with Load(fleet, standby) as after:
        fleet.operate(standby, "takeover", "--main-site-is-down")
        after.await_writes(0)
    serving_s = max(writer.writes[0].acknowledged for writer in after.writers) - began
    lost, last = before.lost(standby), max(write.acknowledged for write in before.writes())
    lost_s = last - min((write.acknowledged for write in lost), default=last)
    yield f"serving after {against(serving_s, 30)}; lost the last {len(lost)} writes, or {against(lost_s, 1)}"
    for writer in before.writers:
        is_lost = [write in lost for write in writer.writes]
        require(is_lost == sorted(is_lost) and not all(is_lost), f"{writer.key} lost more than its last writes")
    yield return_main_site(fleet, old_masters)
    if not fleet.is_stock:
        files = (path for host in main_site for path in Path(host.dir).rglob("*") if path.is_file())
        saved = b"".join(path.read_bytes() for path in files if "/divergent-" in str(path))
        missing = [write.value for write in lost if write.value.encode() not in saved]
        require(not missing, f"{len(missing)} of {len(lost)} lost writes are in no divergent-* file: {missing[:5]}")
        yield f"all {len(lost)} lost writes are in the old site's divergent-* files"
    yield switch_to("a", fleet)
    require(not after.lost(main_site[0]), "writes from after the takeover are lost")
    require(before.lost(main_site[0]) == lost, "the writes from before the takeover have changed")


def return_main_site(fleet: ZoneFleet, old_masters: list[str]) -> str:
    standby = fleet.inside(STANDBY)[0]
    with contextlib.ExitStack() as stack:
        load = stack.enter_context(Load(fleet, standby))
        load.await_writes(WARM_UP_S)
        direct = [stack.enter_context(Load(fleet, fleet.host_at(old), int(old.split(":")[1]))) for old in old_masters]
        proxied = stack.enter_context(Load(fleet, fleet.hosts[0]))
        began = time.monotonic()
        fleet.heal()
        fleet.start_hosts(fleet.outside(STANDBY))
        fleet.await_healthy(is_switched=True)
        healthy_s = time.monotonic() - began
        load.await_writes(0)
        proxied.await_writes(0)
    stale = sum(len(client.writes()) for client in direct)
    # A stock master restarts as a master, and stays one until a sentinel reaches it.
    require(fleet.is_stock or not stale, f"the old masters acknowledged {stale} writes")
    require(not proxied.lost(standby), "writes through a proxy of the old site are lost")
    require("Healthy" in fleet.operate(fleet.hosts[0], "status"), "vedette status does not say Healthy")
    return (
        f"the old site took {stale} writes and is a healthy standby after {healthy_s:.1f} s; "
        f"{check_writes(fleet, load, standby)}, pause {load.longest_pause_s(began):.2f} s"
    )


def select_rows(options: argparse.Namespace, layout: str, system: str) -> list[tuple[str, Row]]:
    zones = sorted(set(itertools.chain(*LAYOUTS[layout])))
    rows: list[tuple[str, Row]] = [
        (f"{fault} {zone}", functools.partial(lose_zone, zone, fault == "power"))
        # A master tends to move to the next zone. The reverse order also hits zones that have only replicas.
        for fault, order in (("power", zones), ("cut", zones[::-1]))
        for zone in order
        if zone in (options.zone or zones)
    ]
    if STANDBY in zones:
        # Latency goes first, while the masters are in the same zones as those of a new fleet.
        rows = [("latency", functools.partial(latency, system, options.rounds)), *rows, ("switch", switch), ("takeover", takeover)]
    return [(name, row) for name, row in rows if name.split()[0] in (options.rows or ROWS)]


def run_rows(layout: str, system: str, rows: list[tuple[str, Row]], keep: bool) -> int:
    """Returns the number of failures. After one, its logs are kept and the remaining rows get a new fleet."""
    if not rows:
        return 0
    network, name, remaining, has_failed = Network(), "start", [], False
    try:
        fleet = ZoneFleet(network, layout, system)
        for index, (name, row) in enumerate(rows):
            remaining = rows[index + 1 :]
            fleet.log(f"row: {name}")
            for line in row(fleet):
                print(f"{layout:<12}{system:<8}{name:<9} {line}")
        return 0
    except (Failure, OSError, resp.ReplyError) as error:
        print(f"{layout:<12}{system:<8}{name:<9} FAILED: {error}")
        has_failed = True
    finally:
        network.close(keep or has_failed)
    return 1 + run_rows(layout, system, remaining, keep)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help="default: all")
    parser.add_argument("--layout", action="append", choices=LAYOUTS, help="may be repeated (default: all)")
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="may be repeated (default: all)")
    parser.add_argument("--zone", action="append", choices=("a", "b", "c", STANDBY), help="the zone to lose (default: each)")
    parser.add_argument("--rounds", type=int, default=5, help="alternating rounds of the latency row (default: 5)")
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    parser.add_argument("--keep", action="store_true", help="keep the files and logs of passing fleets too")
    options = parser.parse_args()
    if not set(options.rows) <= set(ROWS):
        parser.error(f"the rows are: {', '.join(ROWS)}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    systems = options.system or SYSTEMS
    plan = [(*pair, select_rows(options, *pair)) for pair in itertools.product(options.layout or LAYOUTS, systems)]
    if not any(rows for *_, rows in plan):
        parser.error("this selection needs --layout standby")
    build_vedette()
    enter_namespaces()
    select_peer(options.peer)
    sys.stdout.reconfigure(line_buffering=True)
    if "stock" in systems:
        print(f"stock: {peer_version()}")
    began = time.monotonic()
    failures = sum(run_rows(*entry, options.keep) for entry in plan)
    print(f"{failures} rows failed; {time.monotonic() - began:.0f} s")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
