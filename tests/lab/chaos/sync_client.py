"""The clients of one machine in a durability run. They send plain commands without WAIT and record every operation.

    sync_client.py NAME PACE_MS HISTORY SENTINEL,... SERVER,...      (ends and writes HISTORY when stdin closes)

Some connections go to the master that a sentinel names, and wait for each reply. Others ask no sentinel: they stay
with any data server whose ROLE was master when they connected, and keep sending while replies are outstanding.
These reach an old master in a partition, and a paused one when it resumes.
"""

import itertools
import json
import random
import select
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from tests.lab.chaos.linearizability import OK, REFUSED, UNKNOWN, Operation
from tests.lab.fleet import GROUP, PASSWORD
from tests.lab.resp import Connection, ReplyError, ask, encode

Address = tuple[str, int]
Command = tuple[str, ...]
Request = tuple[Operation, list[Command]]

KEYS = {kind: [f"{kind}:{number}" for number in range(2)] for kind in ("register", "list", "pair", "counter", "lock")}
PUSH_BOTH = "return {redis.call('RPUSH', KEYS[1], ARGV[1]), redis.call('RPUSH', KEYS[2], ARGV[1])}"
RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
# Locks have no TTL, so that no verdict depends on a clock. A client releases a lock that seems abandoned.
ABANDONED_AFTER_S = 1
# Above the server's own commit timeout, so that it is seen too.
REPLY_TIMEOUT_S = 8
# Longer than any partition or pause.
DIRECT_REPLY_TIMEOUT_S = 20
RECONNECT_PAUSE_S = 0.05
ROLE_POLL_S = 0.15
ROUTED_CONNECTIONS = 4


def parse(data: bytes, start: int) -> tuple[Any, int]:
    """One RESP2 reply and its end. Errors are values. Raises ValueError if the reply is incomplete."""
    end = data.index(b"\r\n", start) + 2
    kind, text = data[start : start + 1], data[start + 1 : end - 2].decode()
    if kind == b"-":
        return ReplyError(text), end
    if kind == b"+":
        return text, end
    if kind == b":":
        return int(text), end
    if text == "-1":
        return None, end
    if kind == b"$":
        after = data.index(b"\r\n", end + int(text)) + 2
        return data[end : after - 2].decode(), after
    items = []
    for _ in range(int(text)):
        item, end = parse(data, end)
        items.append(item)
    return items, end


def interpret(replies: list[Any]) -> tuple[str, Any]:
    """The outcome and result of one operation, from the replies to its commands."""
    last = replies[-1]
    results = last if isinstance(last, list) else [last]
    errors = [str(result).partition(" ")[0] for result in results if isinstance(result, ReplyError)]
    if not errors:
        return OK, last
    # If MULTI itself was refused, the commands after it ran on their own.
    ran_alone = any(isinstance(reply, int) for reply in replies[:-1])
    return (REFUSED, errors[0]) if len(errors) == len(results) and not ran_alone else (UNKNOWN, None)


class Workload:
    """Chooses the operations of one client."""

    def __init__(self, name: str) -> None:
        self.values = (f"{name}-{number}" for number in itertools.count())
        self.acquire: Operation | None = None
        self.holders: dict[str, tuple[str, float]] = {}

    def next_requests(self) -> list[Request]:
        """One request, or a pipeline of several."""
        choices = [self.register, self.append, self.pair, self.counter, self.lock]
        return [random.choice(choices)() for _ in range(random.choice([1, 1, 1, 5]))]

    def register(self) -> Request:
        key, value = random.choice(KEYS["register"]), next(self.values)
        if random.random() < 0.4:
            return Operation(key, "set", value), [("SET", key, value)]
        return Operation(key, "get"), [("GET", key)]

    def append(self) -> Request:
        key, value = random.choice(KEYS["list"]), next(self.values)
        if random.random() < 0.6:
            return Operation(key, "push", value), [("RPUSH", key, value)]
        if random.random() < 0.5:
            return Operation(key, "length"), [("LLEN", key)]
        return Operation(key, "last"), [("LINDEX", key, "-1")]

    def pair(self) -> Request:
        key, value = random.choice(KEYS["pair"]), next(self.values)
        first, second = key + ":a", key + ":b"
        if random.random() < 0.3:
            return Operation(key, "length"), [("MULTI",), ("LLEN", first), ("LLEN", second), ("EXEC",)]
        if random.random() < 0.5:
            return Operation(key, "push", value), [("EVAL", PUSH_BOTH, "2", first, second, value)]
        return Operation(key, "push", value), [("MULTI",), ("RPUSH", first, value), ("RPUSH", second, value), ("EXEC",)]

    def counter(self) -> Request:
        key = random.choice(KEYS["counter"])
        if random.random() < 0.5:
            return Operation(key, "incr"), [("INCR", key)]
        return Operation(key, "get"), [("GET", key)]

    def lock(self) -> Request:
        previous, self.acquire = self.acquire, None
        token = self.token_to_release(previous) if previous else None
        if previous and token:
            return Operation(previous.key, "release", token), [("EVAL", RELEASE, "1", previous.key, token)]
        key, token = random.choice(KEYS["lock"]), next(self.values)
        self.acquire = Operation(key, "acquire", token)
        return self.acquire, [("SET", key, token, "NX", "GET")]

    def token_to_release(self, acquire: Operation) -> str | None:
        if acquire.outcome == REFUSED:
            return None
        if acquire.result is None:
            return acquire.argument
        holder, since = self.holders.get(acquire.key, ("", 0))
        if holder != acquire.result:
            self.holders[acquire.key] = (acquire.result, time.monotonic())
            return None
        return holder if time.monotonic() - since > ABANDONED_AFTER_S else None


class Session:
    """One connection. An operation keeps the outcome `unknown` until all its replies have arrived."""

    def __init__(self, address: Address, name: str, history: list[Operation]) -> None:
        self.connection = Connection(address, 1, PASSWORD)
        self.server, self.name, self.history = f"{address[0]}:{address[1]}", name, history
        self.pending: deque[Request] = deque()
        self.received = b""

    def send(self, requests: list[Request]) -> None:
        now = time.monotonic()
        for operation, _ in requests:
            operation.invoked, operation.server, operation.connection = now, self.server, self.name
            self.history.append(operation)
        self.pending.extend(requests)
        self.connection.socket.sendall(b"".join(encode(*command) for _, commands in requests for command in commands))

    def receive(self, until: float) -> None:
        """Reads replies until none is outstanding, or until that time."""
        link: socket.socket = self.connection.socket
        while self.pending and select.select([link], [], [], max(0, until - time.monotonic()))[0]:
            data = link.recv(65536)
            if not data:
                raise ConnectionError("closed")
            self.received += data
            while self.pending and self.complete_oldest():
                pass

    def complete_oldest(self) -> bool:
        operation, commands = self.pending[0]
        replies, end = [], 0
        try:
            for _ in commands:
                reply, end = parse(self.received, end)
                replies.append(reply)
        except ValueError:
            return False
        self.pending.popleft()
        self.received = self.received[end:]
        operation.returned = time.monotonic()
        operation.outcome, operation.result = interpret(replies)
        return True

    def has_waited(self, seconds: float) -> bool:
        return bool(self.pending) and time.monotonic() - self.pending[0][0].invoked >= seconds


class Client(threading.Thread):
    def __init__(self, name: str, locate: Callable[[], Address | None], waits: bool, pace_s: float, ended: threading.Event) -> None:
        super().__init__(name=name)
        self.locate, self.waits, self.pace_s, self.ended = locate, waits, pace_s, ended
        self.workload = Workload(name)
        self.history: list[Operation] = []
        self.finished = False

    def run(self) -> None:
        for attempt in itertools.count():
            if self.ended.wait(RECONNECT_PAUSE_S if self.waits else ROLE_POLL_S):
                break
            address = self.locate()
            try:
                if address:
                    self.use(Session(address, f"{self.name}/{attempt}", self.history))
            except (OSError, ReplyError):
                pass
        self.finished = True

    def use(self, session: Session) -> None:
        try:
            # Replicas serve reads that are not linearizable, so a client must check the role once.
            if session.connection.call("ROLE")[0] != "master":
                return
            while not self.ended.is_set() and not session.has_waited(REPLY_TIMEOUT_S if self.waits else DIRECT_REPLY_TIMEOUT_S):
                started = time.monotonic()
                session.send(self.workload.next_requests())
                session.receive(started + (REPLY_TIMEOUT_S if self.waits else self.pace_s))
                time.sleep(max(0, started + random.uniform(0, 2 * self.pace_s) - time.monotonic()))
        finally:
            session.connection.close()


def addresses(text: str) -> list[Address]:
    return [(host, int(port)) for host, port in (word.rsplit(":", 1) for word in text.split(","))]


def main() -> None:
    name, pace_ms, path, sentinel_list, server_list = sys.argv[1:]
    sentinels, pace_s, ended = addresses(sentinel_list), int(pace_ms) / 1000, threading.Event()

    def ask_a_sentinel() -> Address | None:
        found = ask(random.choice(sentinels), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP, timeout=0.25)
        return (found[0], int(found[1])) if found else None

    def always(server: Address) -> Callable[[], Address]:
        return lambda: server

    clients = [Client(f"{name}r{number}", ask_a_sentinel, True, pace_s, ended) for number in range(ROUTED_CONNECTIONS)]
    clients += [Client(f"{name}d{number}", always(server), False, pace_s, ended) for number, server in enumerate(addresses(server_list))]
    for client in clients:
        client.start()
    sys.stdin.read()
    ended.set()
    for client in clients:
        client.join()
    if not all(client.finished for client in clients):
        sys.exit("a client thread failed")
    with open(path, "w") as file:
        file.writelines(json.dumps(vars(operation)) + "\n" for client in clients for operation in client.history)


if __name__ == "__main__":
    main()
