"""One RESP2 connection with a deadline on every call, and waiting for a condition."""

import socket
import time


class ReplyError(Exception):
    """The server answered with an error."""


def encode(*words, encoding="utf-8"):
    words = [word if isinstance(word, bytes) else str(word).encode(encoding) for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


class Connection:
    def __init__(self, address, timeout, password=None, tls=None, server_name=None, encoding="utf-8"):
        self.encoding = encoding
        self.socket = socket.create_connection(address, timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=server_name or address[0])
        self.file = self.socket.makefile("rb")
        if password:
            try:
                self.call("AUTH", password)
            except BaseException:
                self.close()
                raise

    def send(self, *words):
        self.socket.sendall(encode(*words, encoding=self.encoding))

    def call(self, *words):
        self.send(*words)
        return self.reply()

    def reply(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed")
        kind, rest = line[:1], line[1:-2].decode(self.encoding, "replace")
        if kind == b"+":
            return rest
        if kind == b"-":
            raise ReplyError(rest)
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return None if rest == "-1" else self.file.read(int(rest) + 2)[:-2].decode(self.encoding, "replace")
        if kind == b"*":
            return None if rest == "-1" else [self.reply() for _ in range(int(rest))]
        raise ConnectionError("not RESP2: %r" % line)

    def close(self):
        self.file.close()
        self.socket.close()


def ask(address, *words, timeout=0.5, password=None, tls=None):
    """One question on a connection of its own; None when there is no answer."""
    try:
        connection = Connection(address, timeout, password, tls)
    except (OSError, ReplyError):
        return None
    try:
        return connection.call(*words)
    except (OSError, ReplyError, ValueError):
        return None
    finally:
        connection.close()


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2])) if reply else {}


def info(address, section, password=None):
    text = ask(address, "INFO", section, password=password) or ""
    return dict(line.split(":", 1) for line in text.split("\r\n") if ":" in line)


def wait_for(what, condition, seconds):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if result := condition():
            return result
        time.sleep(0.05)
    raise TimeoutError("not within %s s: %s" % (seconds, what))
