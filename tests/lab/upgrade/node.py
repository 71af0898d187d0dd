"""One server or sentinel: its port, its process and a connection to it."""

import contextlib
from pathlib import Path

from tests.lab import resp
from tests.lab.machines import Loopback, Machine
from tests.lab.network import LOOPBACK, PORTS

HOST = LOOPBACK
DEADLINE_SECONDS = 180
REPLY_SECONDS = 30


class CheckFailed(Exception):
    pass


def check(condition, message):
    if not condition:
        raise CheckFailed(message)


def connect(port, password=None, host=HOST):
    """Latin-1 keeps binary values intact."""
    return resp.Connection((host, port), REPLY_SECONDS, password, encoding="latin-1")


class Node(Machine):
    """One process, with a port and a directory that survive its restarts."""

    working_directory = None

    def __init__(self, name, directory, password=None, port=None):
        super().__init__(Loopback(directory), name, None, port or next(PORTS))
        self.password, self.directory, self.log = password, Path(self.dir), directory / f"{name}.log"
        self.arguments = []
        self.binary = None
        self.process = None

    def start(self, binary):
        self.binary = binary
        self.process = self.spawn(self.name, [binary, *self.arguments], cwd=self.working_directory)

    def check_running(self):
        status = self.process.poll() if self.process else None
        check(status is None, f"{self.name} ({self.binary}) exited with {status}; see {self.log}")

    def stop(self):
        self.check_running()
        self.process.terminate()
        status = self.process.wait(DEADLINE_SECONDS)
        self.process = None
        check(status == 0, f"{self.name} exited with {status} on SIGTERM; see {self.log}")

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def call(self, *arguments):
        with contextlib.closing(connect(self.port, self.password, self.ip)) as connection:
            return connection.call(*arguments)

    def info(self):
        lines = self.call("INFO", "everything").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def is_rewriting(self):
        info = self.info()
        return "1" in (info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"])
