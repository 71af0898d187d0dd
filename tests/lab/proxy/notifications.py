"""Checks that libraries which ask for maintenance notifications outlast long pauses, and a restart of the proxy."""

import random
import signal
import sys
import time
from pathlib import Path

from tests.lab.apps import libraries
from tests.lab.cases import Result
from tests.lab.machines import Machine
from tests.lab.proxy.applications import PYTHON
from tests.lab.proxy.default_clients import Counters, DefaultClientsTrial
from tests.lab.proxy.fleets import PROXY_PORT, Settings, VedetteGroup

# Longer than a library's own timeout of 5 s, and than its relaxed one of 10 s.
PAUSE_S = 13
SETTINGS = Settings(down_after_ms=PAUSE_S * 1000, wait_seconds=30)
RESTARTS = 5
# Such a client has often sent its next request when a stopping proxy closes the connection.
BUSY = ["env", "PROOF_PAUSE_MS=0"]


def redis_py(variant: str, python: str = libraries.PYTHON) -> list[str]:
    return ["env", f"PROOF_VARIANT={variant}", *libraries.application("notified_redis_py.py", python=python)]


def node_redis(variant: str) -> list[str]:
    return ["env", f"PROOF_VARIANT={variant}", *libraries.application("notified_node_redis.js")]


class PausesTrial(DefaultClientsTrial):
    programs = (
        ("redis-py", redis_py("default")),
        ("redis-py-of-rust-tests", redis_py("default", PYTHON)),
        ("redis-py-asyncio", redis_py("asyncio")),
        ("redis-py-no-timeout", redis_py("no-timeout")),
        ("node-redis", node_redis("default")),
        ("node-redis-timeout", node_redis("timeout")),
    )

    def stall(self, servers: list[Machine]) -> None:
        positions = self.positions()
        for server in servers:
            server.signal(signal.SIGSTOP)
        time.sleep(PAUSE_S)
        for server in servers:
            server.signal(signal.SIGCONT)
        self.wait_for_traffic()
        pauses = [application.longest_pause_ms(since) for application, since in positions.items()]
        print(f"{time.strftime('%T')} stalled replicas: pauses of {pauses} ms", flush=True)

    def cause_faults(self, name: str, failovers: int) -> None:
        fleet = self.fleet
        group = random.choice(fleet.group_names)
        self.stall([server for server in fleet.groups[group] if server is not fleet.master(group)])
        self.wait_for("every group is healthy", fleet.is_healthy)
        # This one connects during the next pause, so its handshake waits before it can ask for notifications.
        late = Counters(fleet, "redis-py-late", ["sh", "-c", 'sleep 3; exec "$@"', "sh", *redis_py("default")])
        late.supervise()
        for _ in range(failovers):
            pause = self.fail_over("hang", includes_leader=False, drops_replies=True)
            print(f"{time.strftime('%T')} {name}: hang of master: pause of {pause} ms", flush=True)
        self.applications.append(late)
        self.wait_for_traffic()

    def report(self, name: str, result: Result) -> None:
        super().report(name, result)
        result.failures += [f"{app.name} never waited for 10 s" for app in self.applications[:-1] if app.longest_pause_ms() < 10_000]


class GroupWithStoredSocket(VedetteGroup):
    def start_proxy(self) -> None:
        store = [sys.executable, str(Path(__file__).with_name("socket_store.py")), self.proxy.ip, str(PROXY_PORT)]
        self.proxy.spawn("proxy", [*store, *self.proxy_command()])

    def proxy_starts(self) -> int:
        return Path(self.lab.dir, "proxy.log").read_text().count("proxy listens on")


class RestartsTrial(DefaultClientsTrial):
    programs = (
        ("redis-py", [*BUSY, *redis_py("default")]),
        ("redis-py-moving", [*BUSY, *redis_py("moving")]),
        ("node-redis-moving", [*BUSY, *node_redis("moving")]),
    )
    fleet: GroupWithStoredSocket

    def cause_faults(self, name: str, failovers: int) -> None:
        for number in range(1, failovers + 1):
            self.fleet.proxy.processes["proxy"].send_signal(signal.SIGHUP)
            self.wait_for("the proxy has restarted", lambda number=number: self.fleet.proxy_starts() > number)
            self.wait_for_traffic()
            print(f"{time.strftime('%T')} {name}: restart {number}", flush=True)
