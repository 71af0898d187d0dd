"""A group of each compared system, configured as `vedette init` configures one.

Each has a master, two replicas and three sentinels of its own kind, and every server has an AOF with `appendfsync everysec`.
There is no password, because the load generators cannot log in. There are no save points, because the snapshots of one
system would begin while another is measured.
"""

import contextlib
import subprocess

from benches.lib.cost import SERVERS
from benches.lib.data_server import processor_seconds
from benches.lib.local import Connection, LocalFleet, info
from tests.lab.resp import wait_for

DOWN_AFTER_MS = 5000
TIMEOUT_SECONDS = 300
BACKGROUND_WORK = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")


class InstalledGroup:
    """Runs until `running` is closed."""

    def __init__(self, running: contextlib.ExitStack, name: str, *flags: str) -> None:
        is_vedette = name == "vedette"
        flags += ("--appendonly", "yes", "--appendfsync", "everysec")
        flags += ("--redis-compatibility", "latest") if is_vedette else ()
        fleet = running.enter_context(LocalFleet(is_vedette, is_vedette, DOWN_AFTER_MS, stock=name, flags=flags))
        self.fleet, self.ports, self.port = fleet, fleet.data_ports, fleet.data_ports[0]
        # The master comes first.
        self.processes: list[subprocess.Popen[bytes]] = [fleet.process_at(port) for port in self.ports]
        self.connection = running.enter_context(contextlib.closing(Connection(self.port, TIMEOUT_SECONDS)))

    def call(self, *words: str | int) -> object:
        return self.connection.call(*words)

    def wait_for_replicas(self) -> None:
        # WAIT covers the stream only up to this connection's last write.
        self.call("SET", "last-write", 1)
        self.call("WAIT", len(self.ports) - 1, 0)

    def wait_for_rewrites(self) -> None:
        def is_idle(port: int) -> bool:
            fields = info(port, "persistence")
            return all(fields.get(name) == "0" for name in BACKGROUND_WORK)

        wait_for("the AOF rewrites end", lambda: all(map(is_idle, self.ports)), TIMEOUT_SECONDS)

    def cpu_seconds(self) -> list[float]:
        """Of each server, with the child processes that have ended."""
        return [processor_seconds(process) + children_seconds(process) for process in self.processes]


def children_seconds(process: "subprocess.Popen[bytes]") -> float:
    with open(f"/proc/{process.pid}/stat") as file:
        user, system = file.read().rsplit(")", 1)[1].split()[13:15]
    return (int(user) + int(system)) / 100


def installed_groups(running: contextlib.ExitStack, *flags: str) -> dict[str, InstalledGroup]:
    return {name: InstalledGroup(running, name, *flags) for name in SERVERS}
