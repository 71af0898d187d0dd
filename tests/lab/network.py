"""Private network namespaces, the bridges that join them, and free ports on loopback."""

import contextlib
import ctypes
import functools
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.lab.programs import command, python

LOOPBACK = "127.0.0.1"
CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
# `ip netns` gets a folder of its own.
SETUP = "mount --make-rprivate / && mount -t tmpfs none /run && mkdir /run/netns && ip link set lo up"
# Everything that the faults need.
TRIAL = (
    f"{SETUP} && ip netns add trial && ip netns exec trial unshare --time --boottime 1 true"
    " && ip link add va type veth peer name vb netns trial && nft add table bridge trial"
)


def ip(*lines: str, namespace: str | None = None) -> None:
    command("ip", *(["-netns", namespace] if namespace else []), "-batch", "-", text="".join(f"{line}\n" for line in lines))


def nft(text: str) -> None:
    command("nft", "-f", "-", text=text)


def unshare(flags: int) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(flags) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a namespace; run as root")


@functools.cache
def may_enter_namespaces() -> bool:
    as_user = ["--user", "--map-root-user"] if os.geteuid() else []
    if not all(map(shutil.which, ("unshare", "ip", "nft", "mount"))):
        return False
    return command("unshare", *as_user, "--net", "--mount", "sh", "-c", TRIAL, check=False).returncode == 0


def require_namespaces() -> None:
    if not may_enter_namespaces():
        sys.exit("this needs iproute2, nftables, util-linux and permission to create namespaces")


def enter_namespaces() -> None:
    """Moves this process into new network and mount namespaces, so that its links, filters and mounts end with it.

    Call it before a thread starts.
    """
    require_namespaces()
    user, group = os.geteuid(), os.getegid()
    unshare(CLONE_NEWNS | CLONE_NEWNET | (CLONE_NEWUSER if user else 0))
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            Path("/proc/self", name).write_text(text)
    command("sh", "-c", SETUP)


class Bridge:
    """With an `address` such as 10.0.0.1/24, this process is on the bridge too."""

    def __init__(self, name: str, address: str | None = None) -> None:
        self.name = name
        # Without its own MAC address, a bridge takes that of a port, and changes it when the port goes.
        ip(f"link add {name} address 02:00:00:00:00:fe up type bridge mcast_snooping 0" if address else f"link add {name} up type bridge")
        if address:
            ip(f"address add {address} dev {name}")

    def add_port(self, port: str, namespace: str | int, mac: str | None = None) -> None:
        """The other end is eth0 in the namespace with this name, or in that of this process ID."""
        ip(f"link add {port} up master {self.name} type veth peer name eth0 {f'address {mac}' if mac else ''} netns {namespace}")

    def add_namespace(self, name: str, port: str, address: str, routes: Sequence[str] = ()) -> None:
        ip(f"netns add {name}")
        self.add_port(port, name)
        ip("link set lo up", f"address add {address} dev eth0", "link set eth0 up", *(f"route add {it}" for it in routes), namespace=name)

    def attach(self, *ports: str) -> None:
        ip(*(f"link set {port} master {self.name} up" for port in ports))

    @staticmethod
    def detach(*ports: str) -> None:
        """Their packets vanish, but their links stay up, so no sender is told."""
        ip(*(f"link set {port} nomaster" for port in ports))

    def delete(self) -> None:
        ip(f"link delete {self.name}")


class Delay:
    """Passes the frames between two interfaces through delay.py."""

    def __init__(self, first: str, second: str, launcher: Sequence[str] = ()) -> None:
        argv = [*launcher, *python("tests.lab.delay"), first, second]
        self._relay = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def set_round_trip(self, milliseconds: float) -> None:
        self._relay.stdin.write(b"%f\n" % (milliseconds / 2))
        if self._relay.stdout.readline() != b"ok\n":
            raise RuntimeError("delay.py has exited; its error is on standard error")

    def prioritize(self) -> None:
        """On a busy machine, a relay that waits for the CPU is a gap in the network. Without root, nothing changes."""
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(self._relay.pid, os.SCHED_FIFO, os.sched_param(1))

    def close(self) -> None:
        self._relay.kill()
        self._relay.wait()


def try_bind(unbound: socket.socket, address: str | tuple[str, int]) -> bool:
    try:
        unbound.bind(address)
    except OSError:
        return False
    return True


def reserve_ports() -> Iterator[int]:
    """Reserves them as tests/support/ports.rs does, so that other tests can run meanwhile.

    They are below the ephemeral range, in which an outgoing connection could take a port while its server restarts.
    """
    with contextlib.ExitStack() as reservations:
        for first in range(11000, 25000, 50):
            reservation = reservations.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
            for port in range(first, first + 50) if try_bind(reservation, f"\0vedette-test-ports-{first}") else ():
                with socket.socket() as probe:
                    is_free = try_bind(probe, (LOOPBACK, port))
                if is_free:
                    yield port
    raise RuntimeError("no free ports between 11000 and 25000")


PORTS = reserve_ports()
