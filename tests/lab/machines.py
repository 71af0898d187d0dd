"""Machines to break: network namespaces on a bridge, or, where nobody may make them, addresses of loopback.

The caller enters a network and mount namespace of its own first (`enter_namespaces`), so everything
made here vanishes with that process however it ends. Knows processes and cables, not what they are for.
"""

import os
import random
import shutil
import signal
import stat
import struct
import subprocess
import tempfile

from tests.lab.network import LOOPBACK, PORTS, Bridge, Delay, ip, nft
from tests.lab.programs import command


def refusal(senders, receivers, chance=""):
    """What stands on the bridge between them. One command a fault, so that it comes and goes at one moment
    on a busy machine too."""
    sides = [", ".join(machine.ip for machine in side) for side in (senders, receivers)]
    return "add rule bridge chaos refuse ip saddr { %s } ip daddr { %s } %sdrop\n" % (sides[0], sides[1], chance)


class Machine:
    """One name, one address, its cable and its processes."""

    def __init__(self, lab, name, number, port=None):
        self.lab, self.name, self.number, self.processes = lab, name, number, {}
        self.ip, self.port = LOOPBACK if port else "%s.%d" % (lab.net, number), port
        self.dir = os.path.join(lab.dir, name)
        os.makedirs(self.dir, exist_ok=True)
        self.relay = None
        if lab.between:
            self.clock(0)
        if lab.real:
            lab.bridge.add_namespace(name, "v" + name, self.ip + "/24")

    def deaf_to(self, others, percent=100):
        """Drops that part of what arrives from the others; a one-way fault."""
        chance = "" if percent >= 100 else "numgen random mod 100 < %d " % percent
        nft(refusal(others, [self], chance))

    def set_round_trip(self, milliseconds, prioritize=False):
        """Adds this round trip time between the machine and all others. The first call puts delay.py between it and the bridge."""
        port, relay_end, bridge_end = "v" + self.name, "r" + self.name, "b" + self.name
        inserting = self.relay is None
        if inserting:
            ip("link add %s up type veth peer name %s" % (relay_end, bridge_end), "link set %s up" % bridge_end)
            self.relay = Delay(port, relay_end)
        self.relay.set_round_trip(milliseconds)
        if prioritize:
            self.relay.prioritize()
        if inserting:
            # One process for both steps keeps the interruption short on a busy machine.
            ip("link set %s nomaster" % port, "link set %s master %s" % (bridge_end, self.lab.bridge.name))

    def remove_relay(self):
        if self.relay is not None:
            self.relay.close()
            command("ip", "link", "del", "r" + self.name, check=False)

    def small_disk(self, megabytes):
        command("mount", "-t", "tmpfs", "-o", "size=%dm" % megabytes, "none", self.dir)

    def spawn(self, name, argv, own_clock=False, own_group=False, cwd=None):
        """`own_clock`: it started to count when a machine of its own was switched on, as real ones do."""
        if self.lab.real and own_clock:
            since = str(self.number * 86_400)
            argv = ["unshare", "--time", "--monotonic", since, "--boottime", since] + argv
        if self.lab.real:
            argv = ["ip", "netns", "exec", self.name] + argv
        environment = dict(os.environ)
        if self.lab.between:
            environment.update(LD_PRELOAD=self.lab.between, CHAOS_DISK=self.disk_orders(), CHAOS_CLOCK=self.clock_file(),
                               CHAOS_SYNCED=self.synced_file())
        with open(os.path.join(self.lab.dir, "%s.log" % name), "ab") as log:
            process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=cwd or self.dir, env=environment,
                                       process_group=0 if own_group else None)
        self.processes[name] = process
        return process

    def disk_orders(self):
        return os.path.join(self.lab.dir, self.name + ".disk")

    def disk(self, order=None):
        """What its disk does at a sync from now on: "delay MS", "error", or its work."""
        if order is None:
            os.unlink(self.disk_orders())
            return
        with open(self.disk_orders() + ".new", "w") as file:
            file.write(order)
        os.rename(self.disk_orders() + ".new", self.disk_orders())

    def synced_file(self):
        return os.path.join(self.lab.dir, self.name + ".synced")

    def power_off(self):
        """Its processes die, and with them what they had written and not synced: it stood in the machine's memory.
        Right for files that only grow; what was written over in place stays."""
        self.signal(signal.SIGKILL)
        safe = {}
        with open(self.synced_file()) as file:
            for inode, size in (map(int, line.split()) for line in file):
                safe[inode] = max(size, safe.get(inode, 0))
        for folder, _, names in os.walk(self.dir):
            for path in (os.path.join(folder, name) for name in names):
                found = os.stat(path)
                if stat.S_ISREG(found.st_mode) and found.st_size > safe.get(found.st_ino, 0):
                    os.truncate(path, safe.get(found.st_ino, 0))

    def clock_file(self):
        return os.path.join(self.lab.dir, self.name + ".clock")

    def clock(self, off_s):
        """Sets its wall clock so many seconds off the right time. In place, for its processes have the file mapped."""
        file = os.open(self.clock_file(), os.O_CREAT | os.O_WRONLY, 0o600)
        os.pwrite(file, struct.pack("=q", off_s), 0)
        os.close(file)

    def signal(self, number):
        for process in self.processes.values():
            if process.poll() is None:
                process.send_signal(number)
                if number == signal.SIGKILL:
                    process.wait()

    def empty(self):
        for entry in os.listdir(self.dir):
            path = os.path.join(self.dir, entry)
            shutil.rmtree(path) if os.path.isdir(path) else os.unlink(path)


class Lab:
    """All machines of one run."""

    def __init__(self, real, faults=True, number=0, directory=None):
        """Without `faults`, nothing stands between the processes and their disks, clocks and cables. Labs that run
        side by side in one namespace have none, and each has its own `number`."""
        self.real, self.faults = real, faults
        self.dir = directory or tempfile.mkdtemp(prefix="lab-")
        # Every 127.x.y.z is ours on loopback; a network of chance keeps runs side by side apart.
        self.net = "10.77.%d" % number if real else "127.%d.%d" % (random.randint(1, 254), random.randint(0, 254))
        self.machines = {}
        self.between = self.between_them() if faults and shutil.which("cc") else None
        self.bridge = Bridge("br%d" % number, self.net + ".1/24") if real else None
        if real and faults:
            # Not `add`: beside the rules of an earlier lab, a packet would take its chance of being lost once for each.
            nft(
                "create table bridge chaos\nadd chain bridge chaos pass { type filter hook forward priority 0; }\n"
                "add chain bridge chaos refuse\nadd rule bridge chaos pass jump refuse\n"
            )

    def between_them(self):
        """What stands between processes and their machine, so that its disk can fail and its clock be set."""
        library, here = os.path.join(self.dir, "between.so"), os.path.dirname(os.path.abspath(__file__))
        sources = [os.path.join(here, name) for name in ("disk.c", "clock.c")]
        command("cc", "-shared", "-fPIC", "-O1", "-o", library, *sources, "-ldl")
        return library

    def add(self, name, number):
        self.machines[name] = Machine(self, name, number)
        return self.machines[name]

    def cut(self, some, others):
        """Nothing passes between the two sides."""
        nft(refusal(some, others) + refusal(others, some))

    def heal(self):
        if self.real:
            nft("flush chain bridge chaos refuse\n")

    def close(self, keep=False):
        for machine in self.machines.values():
            machine.signal(signal.SIGCONT)
            machine.signal(signal.SIGKILL)
        if self.real:
            for machine in self.machines.values():
                machine.remove_relay()
                # The namespace goes when its last process has; the cable at once.
                command("ip", "link", "del", "v" + machine.name, check=False)
                command("ip", "netns", "del", machine.name, check=False)
                command("umount", "-l", machine.dir, check=False)
            self.bridge.delete()
        if self.real and self.faults:
            nft("delete table bridge chaos\n")
        if keep:
            print("kept:", self.dir)
        else:
            shutil.rmtree(self.dir, ignore_errors=True)


class Loopback(Lab):
    """Machines that share 127.0.0.1, each with a port of its own."""

    def __init__(self, directory=None):
        super().__init__(False, faults=False, directory=directory)

    def add(self, name, number):
        self.machines[name] = Machine(self, name, number, next(PORTS))
        return self.machines[name]
