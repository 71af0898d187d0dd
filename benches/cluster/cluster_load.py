"""The clients of the cluster benchmark: writers that follow MOVED, bulk loading, and the check for lost keys."""

import collections
import itertools
import threading
import time

from benches.lib.clusters import owner_by, poll, slot_of
from benches.lib.local import Connection
from tests.lab.resp import ReplyError, encode

REPLY_DEADLINE_S = 5
RETRY_S = 0.005


class Writer(threading.Thread):
    """Writes new keys to one slot, each followed by `WAIT 1`, from `with` to its end."""

    def __init__(self, cluster, tag, deadline_s=REPLY_DEADLINE_S):
        super().__init__()
        self.tag, self.slot, self.deadline_s = tag, slot_of(tag), deadline_s
        self.seeds, self.port, self.connection = itertools.cycle(cluster.data_ports), None, None
        self.is_stopping = False
        # Time and port of each acknowledgement, the keys that WAIT confirmed, and errors other than MOVED.
        self.acks, self.confirmed, self.errors = [], [], collections.Counter()

    def __enter__(self):
        self.start()
        if not poll(lambda: self.confirmed, 20):
            self.__exit__()
            raise TimeoutError(f"no write to {self.tag} was confirmed: {self.errors}")
        return self

    def __exit__(self, *_):
        self.is_stopping = True
        self.join()
        self.disconnect(None)

    def run(self):
        for number in itertools.count():
            if self.is_stopping:
                return
            try:
                self.write(f"{self.tag}:{number}")
            except ReplyError as error:
                kind, *rest = str(error).split()
                if kind == "MOVED":
                    self.disconnect(int(rest[1].rsplit(":", 1)[1]))
                else:
                    self.failed(kind)
            except (OSError, ValueError):
                self.failed("connection")

    def write(self, key):
        if self.connection is None:
            self.port = self.port or owner_by(next(self.seeds), self.slot)
            if self.port is None:
                raise ConnectionError("no slot map")
            self.connection = Connection(self.port, self.deadline_s)
        self.connection.call("SET", key, "x")
        self.acks.append((time.monotonic(), self.port))
        if self.connection.call("WAIT", 1, 1000) >= 1:
            self.confirmed.append(key)
        # Leaves the two cores to the servers.
        time.sleep(0.001)

    def failed(self, kind):
        self.errors[kind] += 1
        self.disconnect(None)
        time.sleep(RETRY_S)

    def disconnect(self, next_port):
        if self.connection is not None:
            self.connection.close()
        self.connection, self.port = None, next_port

    def first_ack_after(self, since, not_from=None):
        """The time of the first acknowledgement after `since` by another server than `not_from`, or None."""
        recent = itertools.takewhile(lambda ack: ack[0] > since, reversed(self.acks))
        return min((at for at, port in recent if port != not_from), default=None)

    def longest_gap_ms(self, since):
        pairs = itertools.pairwise(at for at, _ in self.acks)
        return 1000 * max((later - earlier for earlier, later in pairs if later > since), default=0)


def keys_in(first, last, count):
    keys = (f"key:{number}" for number in itertools.count())
    return list(itertools.islice((key for key in keys if first <= slot_of(key) <= last), count))


def pipeline(connection, commands):
    """The replies, with errors as None."""
    replies = []
    for at in range(0, len(commands), 1000):
        batch = commands[at : at + 1000]
        connection.socket.sendall(b"".join(encode(*words) for words in batch))
        for _ in batch:
            try:
                replies.append(connection.reply())
            except ReplyError:
                replies.append(None)
    return replies


def load(port, keys):
    """Writes 100 bytes to each key, and waits for both replicas."""
    connection = Connection(port, 60)
    replies = pipeline(connection, [("SET", key, "v" * 100) for key in keys])
    if set(replies) != {"OK"} or connection.call("WAIT", 2, 50000) != 2:
        raise RuntimeError("the keys were not loaded and replicated")
    connection.close()


def count_missing(cluster, keys):
    """Asks the master that the slot map names. Keys that it does not serve count as missing."""
    by_slot = collections.defaultdict(list)
    for key in keys:
        by_slot[slot_of(key)].append(key)
    seed = cluster.agreed_owner(0) or next(port for port in cluster.data_ports if owner_by(port, 0))
    connection = Connection(seed, 10)
    entries = connection.call("CLUSTER", "SLOTS")
    connection.close()
    found = 0
    for first, last, master, *_ in entries:
        connection = Connection(master[1], 60)
        replies = pipeline(connection, [("EXISTS", *by_slot[slot]) for slot in range(first, last + 1) if slot in by_slot])
        found += sum(reply or 0 for reply in replies)
        connection.close()
    return len(keys) - found
