"""The faults of what a machine gives its processes: disk, memory, time, descriptors, power. As in scenarios.py."""

import os
import signal
import time

from tests.lab.programs import command
from tests.lab.fleet import PASSWORD
from tests.lab.resp import Connection, ReplyError, wait_for
from tests.lab.chaos.world import scenario


@scenario("full-disk", "the disk of the master is full for 12 s", 1, True, master_fault=True)
def full_disk(world):
    master = world.fleet.master()
    ballast = os.path.join(master.dir, "ballast")
    world.fault()
    try:
        with open(ballast, "wb", buffering=0) as file:
            while file.write(bytes(4096)):
                pass
    except OSError:
        pass
    time.sleep(12)
    world.turn()
    os.unlink(ballast)
    # A stock server that follows with a full disk ends itself (MISCONF in its stream); a service manager
    # would have it back by now.
    if master.processes[master.name].poll() is not None:
        world.start(master)


@scenario("slow-disk", "every sync of the master's disk takes 2 s, for 12 s", 0, needs="cc", master_fault=False)
def slow_disk(world):
    master = world.fleet.master()
    world.fault()
    master.disk("delay 2000")
    time.sleep(12)
    master.disk()


@scenario("hanging-disk", "no sync of the master's disk ends, for 12 s", (0, 1), needs="cc", master_fault=True)
def hanging_disk(world):
    master = world.fleet.master()
    world.fault()
    master.disk("delay 12000")
    time.sleep(12)
    master.disk()
    # What hung last is over.
    time.sleep(12)


@scenario("failing-disk", "every sync of the master's disk fails, for 12 s", 1, needs="cc", master_fault=True)
def failing_disk(world):
    master = world.fleet.master()
    world.fault()
    master.disk("error")
    time.sleep(12)
    world.turn()
    master.disk()
    if master.processes[master.name].poll() is not None:
        world.start(master)


@scenario("leader-disk", "no sync of the disk of the sentinel that leads works, then the master is killed; both are back 8 s later", 1,
          needs="cc", master_fault=True)
def leader_disk(world):
    master, leader = world.fleet.master(), world.fleet.leader()
    world.fault()
    leader.disk("error")
    time.sleep(1)
    master.signal(signal.SIGKILL)
    time.sleep(8)
    leader.disk()
    # One of ours ends itself: it could not keep a vote. A service manager starts it again.
    if leader.processes[leader.name].poll() is not None:
        world.fleet.start_sentinel(leader)
    world.start(master)


@scenario("deaf-receiver", "whoever is sent the webhooks answers 503 while the master is killed, and for 8 s more", 1, master_fault=True)
def deaf_receiver(world):
    master = world.fleet.master()
    world.watcher.refuses = True
    world.fault()
    master.signal(signal.SIGKILL)
    time.sleep(8)
    world.watcher.refuses = False
    world.start(master)
    if world.fleet.vedette:
        # The time between two tries has doubled a few times by now. That it comes at all is judged later.
        heard = lambda: any('"+switch-master"' in body for _, body in world.watcher.received)
        wait_for("a webhook tells of the new master", heard, 30)


HAS_CGROUP_V2 = os.path.exists("/sys/fs/cgroup/cgroup.controllers")
MEMORY, MEMORY_LIMIT = ("/sys/fs/cgroup", "memory.max") if HAS_CGROUP_V2 else ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")


@scenario("out-of-memory", "the kernel kills the master, that is sent large values, for want of memory; it is started again 8 s later", 1,
          needs=MEMORY, master_fault=True)
def out_of_memory(world):
    master = world.fleet.master()
    process = master.processes[master.name]
    group = os.path.join(MEMORY, "chaos-%d" % process.pid)
    os.mkdir(group)
    try:
        # With swap, the master would slow down instead of being killed.
        no_swap = [(name, "0") for name in ("memory.swap.max", "memory.swappiness") if os.path.exists(os.path.join(group, name))]
        for name, value in (*no_swap, (MEMORY_LIMIT, "16M"), ("cgroup.procs", str(process.pid))):
            with open(os.path.join(group, name), "w") as file:
                file.write(value)
        world.fault()
        connection = Connection(world.fleet.address(master), 30, PASSWORD)
        try:
            for number in range(60):
                connection.call("SET", "large:%d" % (number % 20), "x" * 1_000_000)
        except (OSError, ReplyError):
            pass
        connection.close()
        wait_for("the kernel ends it", lambda: process.poll() is not None, 30)
    finally:
        if process.poll() is None:
            master.signal(signal.SIGKILL)
        os.rmdir(group)
    time.sleep(8)
    world.start(master)


@scenario("wall-clock", "the wall clocks of master and leading sentinel are set 5 minutes forward, 10 back, and right again", 0, needs="cc",
          master_fault=False)
def wall_clock(world):
    master = world.fleet.master()
    for machine in (master, world.fleet.leader()):
        before_s = 0
        for off_s in (300, -300, 0):
            world.fault()
            if machine is master and off_s > before_s:
                world.forward.append(world.faults[-1])
            machine.clock(off_s)
            before_s = off_s
            wait_for("%s has that time" % machine.name, lambda: abs((world.fleet.clock(machine) or 0) - time.time() - off_s) < 100, 5)
            time.sleep(2.5)


@scenario("no-descriptors", "the master may open no further file or socket, for 10 s", 0, master_fault=False)
def no_descriptors(world):
    master = world.fleet.master()
    process = master.processes[master.name]
    world.fault()
    used = len(os.listdir("/proc/%d/fd" % process.pid))
    command("prlimit", "--pid", str(process.pid), "--nofile=%d:" % used)
    time.sleep(10)
    command("prlimit", "--pid", str(process.pid), "--nofile=1024:")


def power_cut(world):
    fleet, master = world.fleet, world.fleet.master()
    world.fault()
    # The master first, so that nobody confirms to it what the others would not have had the time for.
    for machine in [master] + fleet.data + fleet.sentinels:
        machine.signal(signal.SIGKILL)
    for machine in fleet.data + fleet.sentinels:
        machine.power_off()
    for machine in fleet.data:
        world.start(machine)
    time.sleep(4)
    for machine in fleet.sentinels:
        fleet.start_sentinel(machine)
    time.sleep(6)


@scenario("power-cut", "power fails everywhere, and what was not synced is gone; data servers return first, sentinels 4 s later", (0, 1),
          needs="cc", master_fault=True)
def power_cut_everysec(world):
    power_cut(world)


@scenario("power-cut-always", "the same with `appendfsync always`", (0, 1), needs="cc", master_fault=True)
def power_cut_always(world):
    for machine in world.fleet.data:
        connection = Connection(world.fleet.address(machine), 5, PASSWORD)
        connection.call("CONFIG", "SET", "appendfsync", "always")
        connection.close()
    # What was written before has had its second.
    time.sleep(3)
    power_cut(world)
