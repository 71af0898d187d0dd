"""The clients of one machine: they work through the sentinels as Sentinel clients do and record what happened.

    client.py NAME ROUND PACE_MS HISTORY MASTER SENTINEL...      (HOST:PORT each; ends and writes HISTORY when stdin closes)

Its keys begin with ROUND, so that clients may come again to a fleet that holds the data of earlier ones.

A record is one JSON list a line: [kind, key, value, invoked, returned, outcome, server, waited]. Times are
CLOCK_MONOTONIC, which is one clock for all namespaces of a machine. `ok` is a positive answer; `no` an answer
that changed nothing; `maybe` anything else, errors too: a server may have executed what it then refused to
acknowledge. Knows nothing of faults and judges nothing.

A request without a normal reply also gets an error record (errors.py): `refused` with the prefix of the error reply, or
`failed` with the reason. The client that ignores the sentinels (`stubborn`) writes none: its errors are intended.
"""

import contextlib
import json
import os
import random
import select
import sys
import threading
import time

from tests.lab.fleet import GROUP, PASSWORD
from tests.lab.resp import Connection, ReplyError, ask

# Above down-after, so that a stall which is no reason for a failover is no error either.
REQUEST_TIMEOUT_S = 3
CONNECT_TIMEOUT_S = 1
# A reply may still be in transit when a new master is announced. masters.old_records allows for the same time.
REPLY_GRACE_S = 0.6
# Above the longest round trip of any scenario, and below REPLY_GRACE_S.
WAIT_MS = 500
ERROR_PAUSE_S = 0.03
LOCK_MS = 3000
RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"

name, round_name, pace_ms, history_path, first_master = sys.argv[1:6]
PACE_S = int(pace_ms) / 1000
sentinels = [(host, int(port)) for host, port in (word.rsplit(":", 1) for word in sys.argv[6:])]
ended = threading.Event()
history = []
# Time and address of the last +switch-master event from any sentinel.
last_switch = (0, None)


class RequestFailed(ConnectionError):
    """The argument is the reason under which the failure is counted."""


def follow_switches(sentinel):
    global last_switch
    while True:
        try:
            with contextlib.closing(Connection(sentinel, CONNECT_TIMEOUT_S)) as connection:
                connection.call("SUBSCRIBE", "+switch-master")
                connection.socket.settimeout(None)
                while True:
                    host, port = connection.reply()[2].split()[-2:]
                    last_switch = (time.monotonic(), (host, int(port)))
        except (OSError, ReplyError, ValueError):
            time.sleep(0.2)


def classify(error):
    """(kind, reason) of the error record."""
    if isinstance(error, ReplyError):
        return "refused", str(error).partition(" ")[0]
    if isinstance(error, RequestFailed):
        return "failed", str(error)
    return "failed", "timeout" if isinstance(error, TimeoutError) else "connection"


class Client:
    """One connection to the master. The sentinels are asked only when a new connection is needed."""

    def __init__(self):
        self.connection, self.server, self.resolved_at = None, None, 0

    def find(self):
        for sentinel in random.sample(sentinels, len(sentinels)):
            found = ask(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP, timeout=0.25)
            if found:
                return (found[0], int(found[1]))
        return None

    def master_changed(self):
        announced_at, address = last_switch
        return announced_at > self.resolved_at and address != self.server

    def connect(self):
        self.resolved_at = time.monotonic()
        self.server = self.find()
        if self.server is None:
            raise RequestFailed("no-master")
        self.connection = Connection(self.server, CONNECT_TIMEOUT_S)
        self.connection.socket.settimeout(REQUEST_TIMEOUT_S)
        try:
            self.exchange("AUTH", PASSWORD)
            # The guidelines for Sentinel clients require this: a restarted server may still be named for a moment.
            if self.exchange("ROLE")[0] != "master":
                raise RequestFailed("not-master")
        except BaseException:
            self.disconnect()
            raise

    def exchange(self, *words):
        sent = time.monotonic()
        self.connection.send(*words)
        # Nothing is pipelined, so no reply can be waiting in the connection's buffer.
        while not select.select([self.connection.socket], [], [], 0.05)[0]:
            waited = time.monotonic() - sent
            if waited > REQUEST_TIMEOUT_S:
                raise RequestFailed("timeout")
            # Otherwise the measured outage would be the client's timeout and not the time of the failover.
            if waited > REPLY_GRACE_S and self.master_changed():
                raise RequestFailed("master-changed")
        return self.connection.reply()

    def call(self, *words):
        """The reply. Without a normal one, records the error and raises it. Nothing is retried."""
        invoked = time.monotonic()
        try:
            if self.connection is None:
                self.connect()
            return self.exchange(*words)
        except (OSError, ReplyError, ValueError) as error:
            kind, reason = classify(error)
            history.append([kind, reason, None, invoked, time.monotonic(), "maybe", self.text(), False])
            # Client libraries keep a connection after an error reply, unless the server is no longer the master.
            if kind == "failed" or reason == "READONLY" or self.master_changed():
                self.disconnect()
            raise

    def wait(self):
        """Whether a replica confirmed what this connection wrote last."""
        if os.environ.get("CHAOS_NO_WAIT"):
            return False
        try:
            return self.call("WAIT", 1, WAIT_MS) >= 1
        except (OSError, ReplyError, ValueError):
            time.sleep(ERROR_PAUSE_S)
            return False

    def disconnect(self):
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    def act(self, kind, key, value, words, waits, answer=lambda reply: ("ok", None)):
        """One operation, recorded; what was answered, or None."""
        invoked = time.monotonic()
        try:
            reply = self.call(*words)
        except (OSError, ReplyError, ValueError):
            history.append([kind, key, value, invoked, time.monotonic(), "maybe", self.text(), False])
            time.sleep(ERROR_PAUSE_S)
            return None
        returned, server = time.monotonic(), self.text()
        outcome, read = answer(reply)
        value = value if read is None else read
        waited = waits and outcome == "ok" and self.wait()
        # With WAIT the operation is over when WAIT has answered. A WAIT that hangs must not make the acknowledgement look late.
        if waits:
            returned = time.monotonic() if waited else min(time.monotonic(), returned + REPLY_GRACE_S)
        history.append([kind, key, value, invoked, returned, outcome, server, waited])
        return outcome == "ok" and (waited or not waits)

    def text(self):
        return "%s:%d" % self.server if self.server else ""


def unique(waits):
    client, kind, number = Client(), "setw" if waits else "set", 0
    while not ended.is_set():
        number += 1
        key = "%s:%s:%s:%d" % (round_name, kind, name, number)
        client.act(kind, key, number, ("SET", key, number), waits)
        time.sleep(PACE_S)


def append():
    client, number, key = Client(), 0, "%s:list:%s" % (round_name, name)
    while not ended.is_set():
        number += 1
        client.act("push", key, number, ("RPUSH", key, number), True)
        time.sleep(PACE_S)


def count():
    client, key = Client(), "%s:counter:%s" % (round_name, name)
    while not ended.is_set():
        client.act("incr", key, None, ("INCR", key), True, lambda reply: ("ok", reply))
        time.sleep(PACE_S)


def register(thread):
    client, number = Client(), 0
    while not ended.is_set():
        key = "%s:register:%d" % (round_name, random.randrange(3))
        if random.random() < 0.5:
            number += 1
            value = "%s-%s-%d" % (name, thread, number)
            client.act("write", key, value, ("SET", key, value), True)
        else:
            client.act("read", key, None, ("GET", key), False, lambda reply: ("ok", reply or ""))
        time.sleep(PACE_S)


def lock(thread):
    """Takes a lock that needs a replica's word, and a number that fences off who held it before; holds it for a moment, gives it back."""
    client, number = Client(), 0
    while not ended.is_set():
        number += 1
        token = "%s-%s-%d" % (name, thread, number)
        words = ("SET", "lock", token, "NX", "PX", LOCK_MS)
        if client.act("lock", "lock", token, words, True, lambda reply: ("ok" if reply else "no", None)):
            client.act("fence", "fence", None, ("INCR", "fence"), True, lambda reply: ("ok", reply))
            time.sleep(0.05)
        client.act("unlock", "lock", token, ("EVAL", RELEASE, 1, "lock", token), False)
        time.sleep(1.5 * PACE_S)


def stubborn():
    """Keeps to the first master, whatever sentinels say, and pipelines: what a stale pool of connections does."""
    host, port = first_master.rsplit(":", 1)
    number = 0
    while not ended.is_set():
        try:
            connection = Connection((host, int(port)), 0.5, PASSWORD)
        except (OSError, ReplyError):
            time.sleep(0.1)
            continue
        connection.socket.settimeout(20)
        sent = []

        def receive(connection=connection, sent=sent):
            taken = 0
            try:
                while True:
                    outcome = "ok"
                    try:
                        connection.reply()
                    except ReplyError:
                        outcome = "maybe"
                    key, invoked = sent[taken]
                    taken += 1
                    history.append(["stubborn", key, 1, invoked, time.monotonic(), outcome, first_master, False])
            except (OSError, ValueError, IndexError):
                for key, invoked in sent[taken:]:
                    history.append(["stubborn", key, 1, invoked, time.monotonic(), "maybe", first_master, False])

        reader = threading.Thread(target=receive, daemon=True)
        reader.start()
        while reader.is_alive() and not ended.is_set():
            number += 1
            key = "%s:stubborn:%s:%d" % (round_name, name, number)
            sent.append((key, time.monotonic()))
            try:
                connection.send("SET", key, 1)
            except OSError:
                break
            time.sleep(0.05)
        reader.join(0.3)
        try:
            connection.socket.shutdown(2)
        except OSError:
            pass
        reader.join(2)
        connection.close()


def main():
    for sentinel in sentinels:
        threading.Thread(target=follow_switches, args=(sentinel,), daemon=True).start()
    works = [(unique, False), (unique, True), (append,), (count,), (register, 1), (register, 2), (lock, 1), (lock, 2), (stubborn,)]
    threads = [threading.Thread(target=work[0], args=work[1:]) for work in works]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    ended.set()
    for thread in threads:
        thread.join()
    with open(history_path, "w") as file:
        for record in list(history):
            file.write(json.dumps(record) + "\n")


main()
