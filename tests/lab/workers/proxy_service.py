"""Runs a proxy beside the workers, and restarts it with or without systemd's file descriptor store."""

import socket
import subprocess
from pathlib import Path

from tests.lab.chaos.fleets import ChaosFleet
from tests.lab.fleet import GROUP, SENTINEL_PORT
from tests.lab.programs import VEDETTE

PORT = 6390
# The default of --wait.
WAIT_S = 10
STOP_TIMEOUT_S = 60
# Passes standard input on as systemd passes a stored descriptor.
WITH_STORED_SOCKET = ("sh", "-c", 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" 3<&0 </dev/null', "sh")


class ProxyService:
    def __init__(self, fleet: ChaosFleet, mode: str) -> None:
        self.machine, self.log = fleet.clients[0], Path(fleet.lab.dir, "proxy.log")
        sentinels = ",".join(f"{sentinel.ip}:{SENTINEL_PORT}" for sentinel in fleet.sentinels)
        options = [f"--mode={mode}", f"--listen={self.machine.ip}:{PORT}", f"--wait={WAIT_S}", f"--sentinel={sentinels}"]
        self.notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notifications.bind(f"{fleet.lab.dir}/notify")
        self.notifications.settimeout(STOP_TIMEOUT_S)
        self.command = ["env", f"NOTIFY_SOCKET={self.notifications.getsockname()}", VEDETTE, "proxy", GROUP, *options]
        self.stored: socket.socket | None = None

    def start(self) -> None:
        """Returns when the proxy accepts connections."""
        argv = ["ip", "netns", "exec", self.machine.name, *(WITH_STORED_SOCKET if self.stored else ()), *self.command]
        with self.log.open("ab") as log:
            self.machine.processes["proxy"] = subprocess.Popen(argv, stdin=self.stored or subprocess.DEVNULL, stdout=log, stderr=log)
        message = b""
        while b"READY=1" not in message:
            message, descriptors, _, _ = socket.recv_fds(self.notifications, 4096, 1)
            for descriptor in descriptors:
                self.stored = socket.socket(fileno=descriptor)
        if not self.stored:
            raise RuntimeError("the proxy has not stored its socket")

    def restart(self, keeps_socket: bool) -> None:
        if self.stored and not keeps_socket:
            self.stored.close()
            self.stored = None
        process = self.machine.processes["proxy"]
        process.terminate()
        if process.wait(STOP_TIMEOUT_S):
            raise RuntimeError(f"the proxy has exited with status {process.returncode}")
        self.start()
