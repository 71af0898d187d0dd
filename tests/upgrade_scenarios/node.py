"""One server or sentinel: its port, its process and a connection to it."""

import contextlib
import socket
import subprocess

HOST = "127.0.0.1"
DEADLINE_SECONDS = 180
REPLY_SECONDS = 30


class CheckFailed(Exception):
    pass


class ErrorReply(Exception):
    pass


def check(condition, message):
    if not condition:
        raise CheckFailed(message)


class Connection:
    """A blocking RESP2 client. Latin-1 keeps binary values intact."""

    def __init__(self, port, password=None, host=HOST):
        self.socket = socket.create_connection((host, port), timeout=REPLY_SECONDS)
        self.reader = self.socket.makefile("rb")
        if password:
            self.call("AUTH", password)

    def close(self):
        self.reader.close()
        self.socket.close()

    def send(self, *arguments):
        encoded = [str(argument).encode("latin-1") for argument in arguments]
        body = b"".join(b"$%d\r\n%s\r\n" % (len(argument), argument) for argument in encoded)
        self.socket.sendall(b"*%d\r\n%s" % (len(encoded), body))

    def call(self, *arguments):
        self.send(*arguments)
        return self.read_reply()

    def read_reply(self):
        line = self.reader.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("connection closed")
        kind, text = line[:1], line[1:-2].decode("latin-1")
        if kind == b"+":
            return text
        if kind == b"-":
            raise ErrorReply(text)
        number = int(text)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"$":
            return self.reader.read(number + 2)[:-2].decode("latin-1")
        return [self.read_reply() for _ in range(number)]


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def reserve_ports():
    """Yields free ports, reserved as in tests/support/ports.rs so that the Rust tests can run meanwhile."""
    with contextlib.ExitStack() as reservations:
        for first in range(11000, 25000, 50):
            reservation = reservations.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
            if try_bind(reservation, f"\0vedette-test-ports-{first}"):
                yield from filter(is_free, range(first, first + 50))
    raise CheckFailed("no free ports between 11000 and 25000")


def is_free(port):
    with socket.socket() as probe:
        return try_bind(probe, (HOST, port))


def try_bind(unbound, address):
    try:
        unbound.bind(address)
    except OSError:
        return False
    return True


PORTS = reserve_ports()


class Node:
    """One process, with a port and a directory that survive its restarts."""

    host = HOST
    working_directory = None

    def __init__(self, name, directory, password=None, port=None):
        self.name, self.port, self.password = name, port or next(PORTS), password
        self.directory = directory / name
        self.directory.mkdir(exist_ok=True)
        self.log = directory / f"{name}.log"
        self.arguments = []
        self.binary = None
        self.process = None

    def start(self, binary):
        self.binary = binary
        with self.log.open("ab") as log:
            command = [binary, *self.arguments]
            self.process = subprocess.Popen(
                command, cwd=self.working_directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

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
        with contextlib.closing(Connection(self.port, self.password, self.host)) as connection:
            return connection.call(*arguments)

    def info(self):
        lines = self.call("INFO", "everything").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def is_rewriting(self):
        info = self.info()
        return "1" in (info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"])
