"""One value of each type and encoding, so that a downgrade reads all that the new version can store."""

from tests.lab.upgrade.node import check

NEVER_MS = 4_000_000_000_000
NUMBERS = [str(number) for number in range(1500)]
LIBRARY = "#!lua name=sample\nredis.register_function('sample', function() return 1 end)"
KEY = object()
# For each key: the commands that write it, and one that reads it in a fixed order.
SAMPLES = {
    "large-string": ([("SET", KEY, "x" * 300_000), ("SETRANGE", KEY, 100_000, "y")], ("GET", KEY)),
    "expiring": ([("SET", KEY, 1, "PXAT", NEVER_MS), ("INCRBYFLOAT", KEY, 0.5)], ("PEXPIRETIME", KEY)),
    "list": ([("RPUSH", KEY, *(number * 20 for number in NUMBERS))], ("LRANGE", KEY, 0, -1)),
    "number-set": ([("SADD", KEY, *NUMBERS), ("SPOP", KEY, 3)], ("SORT_RO", KEY)),
    "small-set": ([("SADD", KEY, "a", "b")], ("SORT_RO", KEY, "ALPHA")),
    "hash": ([("HSET", KEY, *NUMBERS)], ("HMGET", KEY, *NUMBERS)),
    "expiring-field": (
        [("HSET", KEY, "a", 1, "b", 2), ("HPEXPIREAT", KEY, NEVER_MS, "FIELDS", 1, "a")],
        ("HPEXPIRETIME", KEY, "FIELDS", 2, "a", "b"),
    ),
    "sorted-set": ([("ZADD", KEY, *NUMBERS)], ("ZRANGE", KEY, 0, -1, "WITHSCORES")),
    "stream": (
        [
            ("XADD", KEY, "*", "a", 1),
            ("XGROUP", "CREATE", KEY, "group", 0),
            ("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", KEY, ">"),
        ],
        ("XPENDING", KEY, "group"),
    ),
    "scripted": ([("EVAL", "return redis.call('PFADD', KEYS[1], 'a')", 1, KEY)], ("GET", KEY)),
}


class Samples:
    def __init__(self, tag):
        self.tag = tag
        self.expected = {}

    def write(self, master, prefix):
        master.call("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        master.call("SCRIPT", "LOAD", f"return '{prefix}'")
        reads = [("FUNCTION", "LIST", "WITHCODE")]
        for name, (writes, read) in SAMPLES.items():
            key = f"{{{self.tag}}}:{prefix}:{name}"
            for command in writes:
                master.call(*with_key(command, key))
            reads.append(with_key(read, key))
        self.expected |= {read: master.call(*read) for read in reads}

    def verify(self, server):
        for read, reply in self.expected.items():
            check(server.call(*read) == reply, f"{server.name} gives another reply to {read[:2]}")


def with_key(command, key):
    return tuple(key if word is KEY else word for word in command)
