"""The faults of processes and cables: one function each, `(world) -> None`. They act on machines and wait; they judge nothing."""

import signal
import time

from tests.lab.fleet import GROUP
from tests.lab.resp import ask, wait_for
from tests.lab.chaos.world import SILENT_WITHIN_S, scenario


@scenario("none", "no fault at all", 0, master_fault=False)
def none(world):
    world.fault()
    time.sleep(10)


@scenario("kill-master", "the master is killed, and started again 8 s later", 1, master_fault=True)
def kill_master(world):
    master = world.fleet.master()
    world.fault()
    master.signal(signal.SIGKILL)
    time.sleep(8)
    world.start(master)


@scenario("hang-master", "the master stands still for 10 s, with clients that still talk to it, and goes on", 1, master_fault=True)
def hang_master(world):
    master = world.fleet.master()
    world.fault()
    master.signal(signal.SIGSTOP)
    time.sleep(10)
    world.turn()
    master.signal(signal.SIGCONT)


@scenario("switchover", "an operator moves the master, three times, while clients write", 3, master_fault=False)
def switchover(world):
    fleet = world.fleet
    for _ in range(3):
        master = fleet.master()
        world.fault()
        # Redis Sentinel has no other kind.
        words = ("COORDINATED",) if fleet.vedette else ()
        ask(fleet.address(fleet.leader()), "SENTINEL", "FAILOVER", GROUP, *words, timeout=5)
        wait_for("another master is published", lambda: fleet.master() is not master, 30)
        wait_for("everybody follows it", fleet.converged, 30)
        time.sleep(2)


@scenario("last-replica", "the master dies, then its successor and the last replica, and the first returns with old data; "
          "the group must wait 8 s for the others",
          (1, 2), master_fault=True)
def last_replica(world):
    fleet, first = world.fleet, world.fleet.master()
    others = [machine for machine in fleet.data if machine is not first]
    world.fault()
    first.signal(signal.SIGKILL)
    wait_for("another master is published", lambda: fleet.master() is not first, 30)
    time.sleep(4)
    world.fault()
    for machine in others:
        machine.signal(signal.SIGKILL)
    world.start(first)
    time.sleep(8)
    for machine in others:
        world.start(machine)
    time.sleep(4)


@scenario("short-hang", "the master stands still for half of down-after", 0, master_fault=False)
def short_hang(world):
    for _ in range(3):
        master = world.fleet.master()
        world.fault()
        master.signal(signal.SIGSTOP)
        time.sleep(1)
        world.turn()
        master.signal(signal.SIGCONT)
        time.sleep(2)


@scenario("kill-master-and-leader", "the master and the sentinel that leads are killed together", 1, master_fault=True)
def kill_both(world):
    master, leader = world.fleet.master(), world.fleet.leader()
    world.fault()
    master.signal(signal.SIGKILL)
    leader.signal(signal.SIGKILL)
    time.sleep(10)
    world.start(master)
    world.fleet.start_sentinel(leader)


@scenario("hang-leader", "the sentinel that leads stands still for 5 s, three times", 0, master_fault=False)
def hang_leader(world):
    for _ in range(3):
        leader = world.fleet.leader()
        world.fault()
        leader.signal(signal.SIGSTOP)
        time.sleep(5)
        world.turn()
        leader.signal(signal.SIGCONT)
        time.sleep(1)


@scenario("minority", "master, one sentinel and one machine of clients are cut off from the rest for 15 s", 1, True, master_fault=True)
def minority(world):
    fleet = world.fleet
    lost = [fleet.master(), fleet.sentinels[0], fleet.clients[1]]
    world.fault(SILENT_WITHIN_S)
    world.lab.cut(lost, world.others(*lost))
    time.sleep(15)
    world.heal()


# Safe mode holds it back, Redis Sentinel does it: either is right, two are not.
@scenario("data-majority", "master, one replica, one sentinel and clients are cut off from one replica and two sentinels for 15 s", (0, 1),
          True, master_fault=True)
def data_majority(world):
    fleet, master = world.fleet, world.fleet.master()
    replica = next(machine for machine in fleet.data if machine is not master)
    lost = [master, replica, fleet.sentinels[0], fleet.clients[1]]
    world.fault()
    world.lab.cut(lost, world.others(*lost))
    time.sleep(15)
    world.heal()


@scenario("no-replicas", "the master is cut off from its replicas only, for 12 s", 0, True, master_fault=False)
def no_replicas(world):
    master = world.fleet.master()
    world.fault()
    world.lab.cut([master], [machine for machine in world.fleet.data if machine is not master])
    time.sleep(12)
    world.heal()


@scenario("sentinels-blind", "no sentinel reaches the master for 12 s; replicas and clients do", 0, True, master_fault=False)
def sentinels_blind(world):
    world.fault()
    world.lab.cut([world.fleet.master()], world.fleet.sentinels)
    time.sleep(12)
    world.heal()


@scenario("deaf-master", "the master hears nobody but is heard (one way), for 12 s", 1, True, master_fault=True)
def deaf_master(world):
    master = world.fleet.master()
    world.fault()
    master.deaf_to(world.others(master))
    time.sleep(12)
    world.heal()


# As long as TCP has learnt to wait before it sends again.
@scenario("loss", "one packet of ten that reaches master or replicas is lost, for 15 s", 0, True, settled_s=10, master_fault=True)
def loss(world):
    world.fault()
    for machine in world.fleet.data:
        machine.deaf_to(world.others(machine), 10)
    time.sleep(15)
    world.heal()


@scenario("sentinel-bridge", "of the three sentinels two do not reach each other, then one hears nobody; 8 s each", 0, True,
          master_fault=False)
def sentinel_bridge(world):
    first, second, third = world.fleet.sentinels
    world.fault()
    world.lab.cut([first], [third])
    time.sleep(8)
    world.heal()
    second.deaf_to([first, third])
    time.sleep(8)
    world.heal()


def flap(world, times, down_s, up_s):
    master = world.fleet.master()
    world.fault()
    for _ in range(times):
        world.turn()
        world.lab.cut([master], world.others(master))
        time.sleep(down_s)
        world.heal()
        time.sleep(up_s)


# TCP waits longer at each loss, so a silence may be longer than the cable's. Whoever was replaced flaps on as a replica.
@scenario("flapping", "the master's cable fails for 0.4 s of every 0.8 s, for 12 s", (0, 1), True, settled_s=10, master_fault=True)
def flapping(world):
    flap(world, 15, 0.4, 0.4)


@scenario("long-flaps", "the master's cable fails for 1.6 s of every 2 s, for 20 s", (0, 1), True, settled_s=10, master_fault=True)
def long_flaps(world):
    flap(world, 10, 1.6, 0.4)


@scenario("restart-empty", "the master dies, loses its disk and is back at once", 1, master_fault=True)
def restart_empty(world):
    master = world.fleet.master()
    world.fault()
    master.signal(signal.SIGKILL)
    world.start_empty(master)
    time.sleep(10)


# Each may be master when its turn comes.
@scenario("rolling-restart", "one data server after the other is ended with SIGTERM and started again", (0, 3), master_fault=True)
def rolling_restart(world):
    for machine in world.fleet.data:
        world.fault()
        machine.signal(signal.SIGTERM)
        wait_for("%s ends" % machine.name, lambda: all(p.poll() is not None for p in machine.processes.values()), 20)
        world.start(machine)
        time.sleep(5)
