"""Scenarios that only the durability run has: missing replicas, and power cuts at difficult moments."""

import os
import random
import signal
import time
from collections.abc import Sequence

from tests.lab.chaos.sync_fleet import SyncFleet
from tests.lab.chaos.world import World, scenario
from tests.lab.fleet import PASSWORD, info
from tests.lab.machines import Machine
from tests.lab.resp import ask, wait_for

# Longer than the master's commit timeout, and than the time to commit a degradation on a busy machine.
DEGRADED_S = 10
# The data directories are in memory. Without a delay, an fsync is too short for a power cut to interrupt it.
FSYNC_DELAY_MS = 15
POWER_CUTS = 4


def stay_without_replicas(fleet: SyncFleet) -> None:
    since = time.monotonic()
    time.sleep(DEGRADED_S)
    fleet.observed.without_replicas.append((since, time.monotonic()))


def kill(machines: Sequence[Machine]) -> None:
    for machine in machines:
        machine.signal(signal.SIGKILL)


@scenario("one-replica-down", "one replica is killed for 10 s", 0, master_fault=False)
def one_replica_down(world: World) -> None:
    replica = world.fleet.replicas()[0]
    world.fault()
    kill([replica])
    since = time.monotonic()
    time.sleep(DEGRADED_S)
    world.fleet.observed.writable.append((since, time.monotonic()))
    world.start(replica)


@scenario("replicas-down", "both replicas are killed for 10 s", 0, master_fault=False)
def replicas_down(world: World) -> None:
    replicas = world.fleet.replicas()
    world.fault()
    kill(replicas)
    stay_without_replicas(world.fleet)
    for replica in replicas:
        world.start(replica)


@scenario("degraded-crash", "both replicas are cut off for 10 s; the master is killed as they return, and restarted 8 s later", (0, 1),
          True, master_fault=True)
def degraded_crash(world: World) -> None:
    master, replicas = world.fleet.master(), world.fleet.replicas()
    world.fault()
    world.lab.cut(replicas, world.others(*replicas))
    stay_without_replicas(world.fleet)
    kill([master])
    world.heal()
    time.sleep(8)
    world.start(master)


@scenario("degraded-partition", "both replicas are cut off for 10 s; then the master and one client machine are cut off instead, for 8 s",
          (0, 1), True, master_fault=True)
def degraded_partition(world: World) -> None:
    fleet = world.fleet
    isolated, replicas = [fleet.master(), fleet.clients[1]], fleet.replicas()
    world.fault()
    world.lab.cut(replicas, world.others(*replicas))
    stay_without_replicas(fleet)
    # Paused, so that the replicas cannot catch up between the two partitions.
    isolated[0].signal(signal.SIGSTOP)
    world.heal()
    world.lab.cut(isolated, world.others(*isolated))
    isolated[0].signal(signal.SIGCONT)
    time.sleep(8)
    world.heal()


def drop_unsynced(fleet: SyncFleet, machine: Machine, tears: bool) -> None:
    """Truncates each file to its last fsync. With `tears`, a random part of the rest has reached the disk."""
    with open(machine.synced_file()) as file:
        # The last entry counts, because a server truncates a torn file at startup.
        synced = {int(inode): int(size) for inode, size in map(str.split, file)}
    for folder, _, names in os.walk(machine.dir):
        for path in (os.path.join(folder, name) for name in names):
            status = os.stat(path)
            safe = synced.get(status.st_ino, 0)
            if status.st_size > safe:
                kept = random.randrange(safe, status.st_size) if tears else safe
                os.truncate(path, kept)
                fleet.observed.dropped_bytes += status.st_size - kept
                fleet.observed.torn_files += kept > safe


def cut_power(world: World, tears: bool) -> None:
    """Stops all servers and sentinels at once, and restarts them in random order."""
    fleet = world.fleet
    machines = fleet.data + fleet.sentinels
    world.fault()
    for machine in machines:
        machine.signal(signal.SIGSTOP)
    kill(machines)
    for machine in fleet.sentinels:
        machine.power_off()
    for machine in fleet.data:
        drop_unsynced(fleet, machine, tears)
    fleet.observed.power_cuts += 1
    set_fsync_delay(fleet, FSYNC_DELAY_MS)
    for machine in random.sample(machines, len(machines)):
        (world.start if machine in fleet.data else fleet.start_sentinel)(machine)
        time.sleep(random.uniform(0, 0.5))
    fleet.await_protection()


def set_fsync_delay(fleet: SyncFleet, milliseconds: int) -> None:
    for machine in fleet.data:
        machine.disk(f"delay {milliseconds}")


def run_load(fleet: SyncFleet) -> None:
    set_fsync_delay(fleet, FSYNC_DELAY_MS)
    time.sleep(1.5)


@scenario("power-cut-once", "power fails everywhere once, during slow fsyncs", (0, 1), needs="cc", master_fault=True)
def power_cut_once(world: World) -> None:
    run_load(world.fleet)
    cut_power(world, tears=True)


@scenario("power-cut-torn", "power fails everywhere while one replica lags, and files end at a random unsynced byte; 4 times",
          (0, POWER_CUTS), needs="cc", master_fault=True)
def power_cut_torn(world: World) -> None:
    for _ in range(POWER_CUTS):
        run_load(world.fleet)
        random.choice(world.fleet.replicas()).signal(signal.SIGSTOP)
        time.sleep(0.5)
        cut_power(world, tears=True)


@scenario("power-cut-failover", "the master is killed, and power fails everywhere 0 to 0.3 s after its successor is published; 4 times",
          (POWER_CUTS, 2 * POWER_CUTS), needs="cc", master_fault=True)
def power_cut_failover(world: World) -> None:
    fleet = world.fleet
    for cut in range(POWER_CUTS):
        run_load(fleet)
        master = fleet.master()
        world.fault()
        kill([master])
        wait_for("another master is published", lambda old=master: fleet.master() is not old, 30)
        time.sleep(0.1 * cut)
        cut_power(world, tears=cut % 2 == 1)


@scenario("power-cut-rewrite", "power fails everywhere at a random step of an AOF rewrite on all servers; 4 times", (0, POWER_CUTS),
          needs="cc", master_fault=True)
def power_cut_rewrite(world: World) -> None:
    fleet = world.fleet
    for cut in range(POWER_CUTS):
        run_load(fleet)
        # A rewrite has about 12 fsyncs in a row, so the cuts are spread over its steps.
        set_fsync_delay(fleet, 100)
        for machine in fleet.data:
            ask(fleet.address(machine), "BGREWRITEAOF", timeout=5, password=PASSWORD)
        time.sleep(random.uniform(cut, cut + 1) * 1.2 / POWER_CUTS)
        states = [info(fleet.address(machine), "persistence") for machine in fleet.data]
        fleet.observed.interrupted_rewrites += sum(state.get("aof_rewrite_in_progress") == "1" for state in states)
        cut_power(world, tears=cut % 2 == 1)
    if not fleet.observed.interrupted_rewrites:
        raise RuntimeError("no power cut interrupted a rewrite")


@scenario("power-cut-full-sync", "a replica restarts empty, and power fails everywhere just after its full sync", (0, 1), needs="cc",
          master_fault=True)
def power_cut_full_sync(world: World) -> None:
    fleet = world.fleet
    run_load(fleet)
    replica = fleet.replicas()[-1]
    kill([replica])
    replica.empty()
    replica.disk("delay 100")
    world.start(replica)
    wait_for("the full sync ends", lambda: info(fleet.address(replica), "replication").get("master_link_status") == "up", 30)
    time.sleep(random.uniform(0, 1))
    cut_power(world, tears=True)


@scenario("power-cut-degraded", "both replicas are killed, and power fails everywhere 10 s later", (0, 1), needs="cc", master_fault=True)
def power_cut_degraded(world: World) -> None:
    run_load(world.fleet)
    kill(world.fleet.replicas())
    stay_without_replicas(world.fleet)
    cut_power(world, tears=True)
