"""Scenarios in which something is slow or is restarted on purpose: commands, the network, sentinel disks, sentinels."""

import signal
import time

from tests.lab.chaos.world import scenario
from tests.lab.fleet import PASSWORD
from tests.lab.resp import Connection, wait_for

# For the bundled server, which does not run DEBUG SLEEP as an ordinary command. On current Redis this would never end,
# because TIME stands still during a script.
BUSY_SCRIPT = """
local function now_ms()
    local time = redis.call('TIME')
    return time[1] * 1000 + math.floor(time[2] / 1000)
end
local started = now_ms()
repeat until now_ms() - started >= tonumber(ARGV[1])
"""
FAILOVER_TIMEOUT_S = 30


def crash_master(world):
    """Kills the master and returns it 4 s after a successor is published. A failover after the timeout counts as missing."""
    fleet, master = world.fleet, world.fleet.master()
    old_address = "{}:{}".format(*fleet.address(master))
    world.fault()
    master.signal(signal.SIGKILL)
    deadline = time.monotonic() + FAILOVER_TIMEOUT_S
    while time.monotonic() < deadline and all(address == old_address for _, address, _ in fleet.published()):
        time.sleep(0.2)
    time.sleep(4)
    world.failover_deadline = time.monotonic()
    return master


def replicas(fleet):
    master = fleet.master()
    return [machine for machine in fleet.data if machine is not master]


def set_sentinel_disks(fleet, order=None):
    for machine in fleet.sentinels:
        machine.disk(order)


# A stall of 0.8 times down-after or more may be taken for a hang, because silence counts from the last answer.
@scenario("slow-commands", "the master runs commands of 0.6, 0.9, 1.2 and 1.5 s, 1.5 s apart", 0, master_fault=False)
def slow_commands(world):
    address = world.fleet.address(world.fleet.master())
    for duration_ms in (600, 900, 1200, 1500):
        connection = Connection(address, 10, PASSWORD)
        world.fault()
        if world.fleet.bundled:
            connection.call("EVAL", BUSY_SCRIPT, 0, duration_ms)
        else:
            connection.call("DEBUG", "SLEEP", str(duration_ms / 1000))
        connection.close()
        time.sleep(1.5)


@scenario("distant-replicas", "the replicas are 120 and 400 ms of round trip away for 6 s, then both 400 ms for 6 s", 0, True,
          master_fault=False)
def distant_replicas(world):
    nearer, farther = replicas(world.fleet)
    world.fault()
    nearer.set_round_trip(120)
    farther.set_round_trip(400)
    time.sleep(6)
    nearer.set_round_trip(400)
    time.sleep(6)
    nearer.set_round_trip(0)
    farther.set_round_trip(0)


@scenario("distant-replicas-crash", "both replicas are 400 ms of round trip away; 5 s later the master is killed", 1, True,
          settled_s=10, master_fault=True)
def distant_replicas_crash(world):
    distant = replicas(world.fleet)
    world.fault()
    for machine in distant:
        machine.set_round_trip(400)
    time.sleep(5)
    master = crash_master(world)
    for machine in distant:
        machine.set_round_trip(0)
    world.start(master)


@scenario("slow-sentinel-disks", "every fsync of every sentinel takes 0.4 s for 4 s, then 1 s for 12 s, during which the leader is "
          "killed and restarted", 0, needs="cc", settled_s=10, master_fault=False)
def slow_sentinel_disks(world):
    fleet, leader = world.fleet, world.fleet.leader()
    world.fault()
    set_sentinel_disks(fleet, "delay 400")
    time.sleep(4)
    set_sentinel_disks(fleet, "delay 1000")
    time.sleep(2)
    # An idle sentinel hardly syncs. The restart forces an election, which does.
    leader.signal(signal.SIGKILL)
    fleet.start_sentinel(leader)
    time.sleep(10)
    set_sentinel_disks(fleet)


@scenario("slow-sentinel-disks-crash", "every fsync of every sentinel takes 1 s; 3 s later the master is killed", 1, needs="cc",
          settled_s=10, master_fault=True)
def slow_sentinel_disks_crash(world):
    world.fault()
    set_sentinel_disks(world.fleet, "delay 1000")
    time.sleep(3)
    master = crash_master(world)
    set_sentinel_disks(world.fleet)
    world.start(master)


@scenario("sentinel-rolling-restart", "one sentinel after the other, the leader first, gets SIGTERM and is started again 2 s later", 0,
          master_fault=False)
def sentinel_rolling_restart(world):
    fleet, leader = world.fleet, world.fleet.leader()
    for machine in [leader] + [other for other in fleet.sentinels if other is not leader]:
        world.fault()
        machine.signal(signal.SIGTERM)
        wait_for(f"{machine.name} exits", lambda process=machine.processes[machine.name]: process.poll() is not None, 20)
        time.sleep(2)
        fleet.start_sentinel(machine)
        wait_for("all sentinels name a master", lambda: len(fleet.published()) == len(fleet.sentinels), 30)
        time.sleep(1)
