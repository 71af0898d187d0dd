"""Faults of processes that the master must outlast. Each lasts for `seconds`, verifies its effect, and describes it."""

import contextlib
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.lab.chaos.slowness import BUSY_SCRIPT
from tests.lab.fleet import READY_WITHIN_S, Address
from tests.lab.host_loss.checks import require, rounds
from tests.lab.host_loss.fleet import HOST_TIMEOUT_MS, HostLossFleet
from tests.lab.machines import Machine
from tests.lab.programs import command
from tests.lab.resp import Connection, ReplyError

Process = subprocess.Popen[bytes]
HOST_TIMEOUT_S = HOST_TIMEOUT_MS / 1000
STALL_S = 3
RECOVERY_S = 1.5
# A starved process runs for a twentieth of the time, and often waits for longer than host-timeout.
STARVED_RUN_S, STARVED_WAIT_S = 0.05, (0.3, 1.6)
# LCS is quadratic, and its table must stay below proto-max-bulk-len.
LCS_BYTES = 4000


def master_process(fleet: HostLossFleet) -> Process:
    return fleet.master_host.processes[f"{fleet.master_host.name}-server-{fleet.master_address[1]}"]


@contextlib.contextmanager
def stopped(process: Process) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def longest_reply_s(connection: Connection, is_done: Callable[[], bool]) -> float:
    """Asks for a key until `is_done`. A bundled server need not take its engine's lock for PING."""
    longest = 0.0
    while not is_done():
        began = time.monotonic()
        # An error, such as BUSY or that of a sentinel, is a reply too.
        with contextlib.suppress(ReplyError):
            connection.call("EXISTS", "key")
        longest = max(longest, time.monotonic() - began)
        time.sleep(0.02)
    return longest


def measure_stall_s(fleet: HostLossFleet, stall: Callable[[], object]) -> float:
    """The longest wait of another client of the master."""
    with contextlib.closing(fleet.connect_to_master()) as connection, ThreadPoolExecutor(1) as thread:
        stalling = thread.submit(stall)
        longest = longest_reply_s(connection, stalling.done)
        stalling.result()
    return longest


def repeat_stall(fleet: HostLossFleet, seconds: float, stall: Callable[[], object]) -> str:
    waits = []
    for _ in rounds(seconds):
        waits.append(measure_stall_s(fleet, stall))
        time.sleep(RECOVERY_S)
    fact = f"{len(waits)} stalls, in which a client waited for up to {max(waits):.1f} s"
    require(max(waits) > 2 * HOST_TIMEOUT_S, fact)
    return fact


def stop_master(fleet: HostLossFleet, seconds: float) -> str:
    def stall() -> None:
        with stopped(master_process(fleet)):
            time.sleep(STALL_S)

    return repeat_stall(fleet, seconds, stall)


def run_long_script(fleet: HostLossFleet, seconds: float) -> str:
    with contextlib.closing(fleet.connect_to_master()) as connection:
        return repeat_stall(fleet, seconds, lambda: connection.call("EVAL", BUSY_SCRIPT, 0, 1000 * STALL_S))


def run_slow_command(fleet: HostLossFleet, seconds: float) -> str:
    """Its duration depends on the test machine's load, so the case needs a long down-after."""
    with contextlib.closing(fleet.connect_to_master()) as connection:
        connection.call("MSET", "first", "ab" * (LCS_BYTES // 2), "second", "ba" * (LCS_BYTES // 2))
        count = 4

        def stall() -> None:
            """Repeats with more work until one transaction has taken long enough."""
            nonlocal count
            while True:
                connection.call("MULTI")
                for _ in range(count):
                    connection.call("LCS", "first", "second", "LEN")
                began = time.monotonic()
                connection.call("EXEC")
                if (took := time.monotonic() - began) >= STALL_S:
                    return
                count = 1 + int(count * min(8, 1.2 * STALL_S / took))

        return repeat_stall(fleet, seconds, stall)


def accept_queue(host: Machine, port: int) -> tuple[int, int]:
    """Its length and its limit. Linux drops a SYN once the length exceeds the limit."""
    listed = command("ss", "--net", host.name, "--no-header", "--listening", "--tcp", "--ipv4", f"sport = {port}").stdout
    _, length, limit, *_ = listed.split()
    return int(length), int(limit)


def connection_hangs(address: Address) -> bool:
    try:
        socket.create_connection(address, 0.5).close()
    except TimeoutError:
        return True
    return False


def fill_accept_queue(stall_s: float, fleet: HostLossFleet, seconds: float) -> str:
    host, address = fleet.master_host, fleet.master_address
    _, limit = accept_queue(host, address[1])
    for number in rounds(seconds):
        with contextlib.ExitStack() as clients, stopped(master_process(fleet)):
            deadline = time.monotonic() + stall_s
            for _ in range(limit + 20):
                client = clients.enter_context(socket.socket())
                client.setblocking(False)
                client.connect_ex(address)
            hangs, (length, _) = connection_hangs(address), accept_queue(host, address[1])
            time.sleep(max(0, deadline - time.monotonic()))
        fact = f"{number} stops, {length} connections in a queue for {limit}, a further one {'hangs' if hangs else 'is accepted'}"
        require(hangs and length > limit, fact)
        time.sleep(RECOVERY_S)
    return fact


def starve(fleet: HostLossFleet, seconds: float, master: bool = False, sentinels: bool = False) -> str:
    """Stops and continues each process, as a CPU quota does. Busy loops would also starve the cases that run beside this one."""
    targets = [(master_process(fleet), fleet.connect_to_master())] if master else []
    for host in fleet.hosts if sentinels else []:
        connection = Connection(fleet.sentinel_address(host), READY_WITHIN_S, fleet.sentinel_password, fleet.tls)
        targets.append((host.processes[f"{host.name}-{fleet.sentinel_file(host).stem}"], connection))

    def throttle(process: Process) -> None:
        for number in rounds(seconds):
            with stopped(process):
                time.sleep(STARVED_WAIT_S[1] if number == 2 else random.uniform(*STARVED_WAIT_S))
            time.sleep(STARVED_RUN_S)

    with ThreadPoolExecutor(2 * len(targets)) as threads:
        waits = [threads.submit(longest_reply_s, connection, threads.submit(throttle, process).done) for process, connection in targets]
    longest = [wait.result() for wait in waits]
    fact = f"longest replies {', '.join(f'{it:.1f}' for it in longest)} s"
    require(min(longest) > HOST_TIMEOUT_S, fact)
    return fact
