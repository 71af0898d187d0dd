"""The data sets of `command_cost`, and the shapes that run on each.

A shape is a command template. A word that starts with `$` is one of PLACEHOLDERS, and `$name*10` is ten different ones.
`$dump` is the server's own DUMP of the first key, `$cursor` makes a full iteration, and `$target` is another server's port.
`$limit` is a little more than the server's used memory.
"""

import dataclasses
import random
from collections.abc import Callable, Iterator

from benches.lib.cost import Word, bulk
from tests.lab.resp import encode

SHORT, LONG = 12, 200
FAR_SECONDS, FAR_MS = 4_000_000_000, 4_000_000_000_000
# A prime, so that consecutive operations visit distinct elements in a scattered order.
STRIDE = 7919
MAX_BATCH = 2000


@dataclasses.dataclass(frozen=True)
class Shape:
    command: str
    # Untimed templates, separated by semicolons, that run for each operation of a batch and keep the size steady.
    before: str = ""
    after: str = ""
    note: str = ""
    # The operation does its work only the first time that it meets a key.
    once_per_key: bool = False
    # The operation deletes the data set, which is then loaded again.
    reloads: bool = False
    # Valkey has the command, but not one of its options.
    redis_only: bool = False


@dataclasses.dataclass(frozen=True)
class DataSet:
    kind: str
    keys: int
    size: int = 1
    # Bytes per element; 0 means integers.
    length: int = SHORT
    # The number of further keys with 10 elements each, for commands with many key arguments.
    small_keys: int = 0
    clients: int = 0
    cluster: bool = False

    def __str__(self) -> str:
        if self.clients:
            return f"{self.clients} clients"
        counts = f"{self.keys} x {self.size}" if self.size > 1 else self.keys
        return f"{'cluster, ' * self.cluster}{self.kind}, {counts} x {f'{self.length} B' if self.length else 'integer'}"

    def reduced(self) -> "DataSet":
        return dataclasses.replace(self, keys=min(self.keys, 200), size=min(self.size, 200), clients=min(self.clients, 5))

    def element(self, index: int) -> str:
        return f"e{index:07}".ljust(self.length, "x") if self.length else str(index)

    def first(self, key: int) -> int:
        """The index of a key's first element. Adjacent keys share half of their elements."""
        return key % self.keys % 2 * (self.size // 2)

    def rank(self, operation: int) -> int:
        return operation // self.keys * STRIDE % self.size

    def index(self, operation: int) -> int:
        return self.first(operation) + self.rank(operation)

    def batch_limit(self, shape: Shape) -> int:
        if shape.reloads:
            return 1
        if shape.once_per_key:
            return min(MAX_BATCH, self.keys)
        # A batch changes the size of a collection by at most a quarter.
        return min(MAX_BATCH, self.keys * max(1, self.size // 4)) if shape.before or shape.after else MAX_BATCH

    def requests(self) -> bytes:
        if self.kind in ("string", "string with TTL"):
            # There are many keys with one value, so everything but the name is encoded once.
            names = [f"key:{n}" for n in range(self.keys)] + [f"{{tag}}:{n}" for n in range(20 if self.cluster else 0)]
            expiry = ("EXAT", FAR_SECONDS) if "TTL" in self.kind else ()
            head, tail = encode("SET", "name", self.element(0), *expiry).split(bulk("name"))
            return head + (tail + head).join(map(bulk, names)) + tail
        keys = {f"key:{n}": range(self.first(n), self.first(n) + self.size) for n in range(self.keys)}
        keys |= {f"small:{n}": range(n * 10, n * 10 + 10) for n in range(self.small_keys)}
        return b"".join(request for key, indexes in keys.items() for request in self.fill(key, indexes))

    def fill(self, key: str, indexes: range) -> Iterator[bytes]:
        elements = {index: self.element(index) for index in indexes}
        match self.kind:
            case "bitmap":
                # The leading zeros give BITPOS something to search.
                yield encode("SET", key, bytes(self.length // 2) + random.Random(key).randbytes(self.length // 2))
            case "list" | "set" | "HyperLogLog":
                yield encode({"list": "RPUSH", "set": "SADD", "HyperLogLog": "PFADD"}[self.kind], key, *elements.values())
            case "hash" | "hash with TTL":
                yield encode("HSET", key, *(word for n, value in elements.items() for word in (f"field:{n}", value)))
                for n in indexes if self.kind == "hash with TTL" else ():
                    yield encode("HEXPIREAT", key, FAR_SECONDS + n, "FIELDS", 1, f"field:{n}")
            case "zset":
                yield encode("ZADD", key, *(word for pair in elements.items() for word in pair))
            case "zset with equal scores":
                yield encode("ZADD", key, *(word for member in elements.values() for word in (0, member)))
            case "geo":
                yield encode("GEOADD", key, *(word for n, name in elements.items() for word in (longitude(n), latitude(n), name)))
            case "stream":
                yield from (encode("XADD", key, f"{n + 1}-1", "field", value) for n, value in elements.items())
                yield encode("XGROUP", "CREATE", key, "group", 0)
                for consumer in ("first", "second"):
                    yield encode("XREADGROUP", "GROUP", "group", consumer, "COUNT", self.size // 2, "STREAMS", key, ">")
            case "stream with many groups":
                yield encode("XADD", key, "1-1", "field", self.element(0))
                yield from (encode("XGROUP", "CREATE", key, f"group:{n}", FAR_MS) for n in indexes)
            case _:
                raise ValueError(f"unknown kind of data set: {self.kind}")


def longitude(index: int) -> float:
    return round(13 + index * 0.754878 % 1, 6)


def latitude(index: int) -> float:
    return round(52 + index * 0.569841 % 1, 6)


# The word for the n-th operation of a batch.
PLACEHOLDERS: dict[str, Callable[[DataSet, int], Word]] = {
    "key": lambda data, n: f"key:{n % data.keys}",
    "other": lambda data, n: f"key:{(n + 1) % data.keys}",
    "small": lambda data, n: f"small:{n % data.small_keys}",
    "copy": lambda data, n: f"copy:{n % data.keys}",
    "newkey": lambda data, n: f"new:{n}",
    "long": lambda data, n: "x" * 5000,
    "keyvalue": lambda data, n: data.element(0) if n % 2 else f"key:{n // 2 % data.keys}",
    "element": lambda data, n: data.element(data.index(n)),
    "new": lambda data, n: data.element(1_000_000 + n),
    "field": lambda data, n: f"field:{data.index(n)}",
    "newfield": lambda data, n: f"new:{n}",
    "rank": lambda data, n: data.rank(n),
    "rank+9": lambda data, n: data.rank(n) + 9,
    "half": lambda data, n: data.size // 2,
    "size": lambda data, n: data.size,
    "score": lambda data, n: data.index(n),
    "lex": lambda data, n: "[" + data.element(data.index(n)),
    "id": lambda data, n: f"{data.index(n) + 1}-1",
    "bit": lambda data, n: data.length * 4 + n * STRIDE % (data.length * 4 - 16),
    "lon": lambda data, n: longitude(n),
    "lat": lambda data, n: latitude(n),
}
# Several of these in one command must belong to the same key.
WITHIN_KEY = {"element", "field", "id"}
LENGTH_COMMANDS = {"string": "STRLEN", "list": "LLEN", "set": "SCARD", "hash": "HLEN", "zset": "ZCARD", "stream": "XLEN"}


def shapes(commands: str, before: str = "", after: str = "", note: str = "", once_per_key: bool = False) -> list[Shape]:
    """One shape for each command. Semicolons and line ends separate the commands."""
    parts = commands.replace("\n", ";").split(";")
    return [Shape(part.strip(), before, after, note, once_per_key) for part in parts if part.strip()]


def on_copy(commands: str, once_per_key: bool = False) -> list[Shape]:
    """For commands without an inverse."""
    return shapes(commands, "COPY $key $copy", "DEL $copy", once_per_key=once_per_key)


ANY_TYPE = [
    *shapes("MEMORY USAGE $key; DUMP $key; COPY $key out REPLACE; RESTORE out 0 $dump REPLACE"),
    *on_copy("DEL $copy", once_per_key=True),
]
COLLECTION = ANY_TYPE + shapes("MEMORY USAGE $key SAMPLES 0")
STRING = [
    *shapes("""GET $key; SET $key $element; SET $key $element GET; GETSET $key $element; STRLEN $key; DIGEST $key
        GETRANGE $key 2 9; SUBSTR $key 0 -1; SETRANGE $key 9 xx; MGET $key*2; MGET $key*100; MSET $keyvalue*4
        MSET $keyvalue*200; SET $key $element IFEQ $element"""),
    *shapes("""SET $key $element EX 9000; SETEX $key 9000 $element; PSETEX $key 9000000 $element; GETEX $key EX 9000
        MSETEX 1 $key $element EX 9000""", after="PERSIST $key"),
    *shapes("SET $newkey $element; SETNX $newkey $element; MSETNX $newkey $element", after="DEL $newkey"),
    *shapes("APPEND $key suffix; GETDEL $key; DELEX $key IFEQ $element; DELIFEQ $key $element", after="SET $key $element"),
]
COUNTER = shapes("""GET $key; INCR $key; DECR $key; INCRBY $key 5; DECRBY $key 5; INCRBYFLOAT $key 1.5
    INCREX $key BYINT 5 EX 9000""", after="SET $key $element")
KEYSPACE = [
    *shapes("""EXISTS $key; EXISTS $key*100; TOUCH $key; TOUCH $key*100; TYPE $key; DBSIZE; RANDOMKEY; KEYS *; KEYS key:123*
        SCAN 0; SCAN $cursor; SCAN $cursor MATCH key:123* COUNT 1000; SCAN $cursor TYPE hash COUNT 1000; SWAPDB 1 2
        OBJECT ENCODING $key; OBJECT IDLETIME $key; OBJECT REFCOUNT $key; RESTORE-ASKING out 0 $dump REPLACE
        MIGRATE 127.0.0.1 $target $key 0 5000 COPY REPLACE; INFO keyspace; MEMORY STATS"""),
    Shape("OBJECT FREQ $key", "CONFIG SET maxmemory-policy allkeys-lfu", "CONFIG SET maxmemory-policy noeviction"),
    *shapes(f"EXPIRE $key 9000; PEXPIRE $key 9000000; EXPIREAT $key {FAR_SECONDS}; PEXPIREAT $key {FAR_MS}", after="PERSIST $key"),
    *shapes("RENAME $key $newkey; RENAMENX $key $newkey", after="RENAME $newkey $key"),
    Shape("MOVE $key 1", after="SELECT 1; MOVE $key 0; SELECT 0"),
    Shape("UNLINK $key", after="SET $key $element"),
    *shapes("DEL $key*100; UNLINK $key*100", after="MSET $keyvalue*200"),
    Shape("FLUSHDB SYNC", reloads=True),
    Shape("FLUSHALL ASYNC", reloads=True),
]
# About the first 40 keys of a batch fit, and each further one evicts another.
EVICTION = [
    Shape("SET $newkey $long EX 9000", f"CONFIG SET maxmemory-policy {policy} maxmemory $limit",
          "CONFIG SET maxmemory 0 maxmemory-policy noeviction; DEL $newkey", f"{policy} with few volatile keys")
    for policy in ("volatile-lru", "volatile-ttl", "volatile-random")
]
EXPIRY = [
    *shapes("GET $key; TTL $key; PTTL $key; EXPIRETIME $key; PEXPIRETIME $key; EXPIRE $key 9000"),
    Shape("PERSIST $key", after="EXPIRE $key 9000"),
]
BITMAP = shapes("""GETBIT $key $bit; SETBIT $key $bit 1; BITCOUNT $key; BITCOUNT $key 3 -3 BIT; BITPOS $key 1
    BITFIELD $key INCRBY u8 $bit 1; BITFIELD_RO $key GET u16 $bit; BITOP AND out $key*2; BITOP OR out $key*30
    BITOP XOR out $key*7; BITOP NOT out $key""")
HYPERLOGLOG = [
    *shapes("PFADD $key $element; PFADD $key $element*20; PFCOUNT $key; PFCOUNT $key*2; PFCOUNT $key*7"),
    *shapes("PFMERGE out $key*2; PFMERGE out $key*7"),
    *on_copy("PFADD $copy $new"),
    Shape("PFCOUNT $copy", "PFMERGE $copy $key", "DEL $copy", "not cached", once_per_key=True),
]
LIST = [
    *shapes("""LLEN $key; LINDEX $key $rank; LRANGE $key $rank $rank+9; LRANGE $key 0 -1; LPOS $key $element; LPOS $key absent
        LSET $key $rank $element; SORT_RO $key ALPHA LIMIT 0 10"""),
    *shapes("LPUSH $key $new; LPUSHX $key $new", after="LPOP $key"),
    *shapes("RPUSH $key $new; RPUSHX $key $new", after="RPOP $key"),
    Shape("RPUSH $newkey $element*20", after="DEL $newkey"),
    *shapes("LPOP $key; BLPOP $key 1; LMPOP 1 $key LEFT; BLMPOP 1 1 $key LEFT; LTRIM $key 1 -1", before="LPUSH $key $new"),
    *shapes("RPOP $key; BRPOP $key 1", before="RPUSH $key $new"),
    *shapes("LMOVE $key out RIGHT LEFT; BLMOVE $key out RIGHT LEFT 1; RPOPLPUSH $key out; BRPOPLPUSH $key out 1",
            "RPUSH $key $new", "DEL out"),
    *on_copy("LINSERT $copy BEFORE $element $new; LREM $copy 1 $element; LREM $copy 0 $element"),
    *on_copy("LPOP $copy $half; LTRIM $copy $half -1", once_per_key=True),
]
HASH = [
    *shapes("""HGET $key $field; HMGET $key $field*10; HEXISTS $key $field; HSTRLEN $key $field; HLEN $key; HGETALL $key
        HKEYS $key; HVALS $key; HSET $key $field $element; HMSET $key $field $element; HRANDFIELD $key
        HRANDFIELD $key 5 WITHVALUES; HRANDFIELD $key -1000; HSCAN $key 0; HSCAN $key $cursor"""),
    *shapes("HSET $key $newfield $new; HSETNX $key $newfield $new", after="HDEL $key $newfield"),
    *shapes("HINCRBY $key counter 1; HINCRBYFLOAT $key counter 1.5", after="HDEL $key counter"),
    *shapes("HDEL $key $field; HGETDEL $key FIELDS 1 $field", after="HSET $key $field $element"),
    *on_copy("HEXPIRE $copy 9000 FIELDS 1 $field"),
]
FIELD_EXPIRY = [
    *shapes(f"""HGET $key $field; HGETALL $key; HLEN $key; HRANDFIELD $key; HRANDFIELD $key -1000
        HTTL $key FIELDS 1 $field; HPTTL $key FIELDS 1 $field
        HEXPIRETIME $key FIELDS 1 $field; HPEXPIRETIME $key FIELDS 1 $field; HEXPIRE $key 9000 FIELDS 1 $field
        HPEXPIRE $key 9000000 FIELDS 10 $field*10; HEXPIREAT $key {FAR_SECONDS} FIELDS 1 $field
        HPEXPIREAT $key {FAR_MS} FIELDS 1 $field; HGETEX $key EX 9000 FIELDS 1 $field
        HSETEX $key EX 9000 FIELDS 1 $field $element"""),
    Shape("HPERSIST $key FIELDS 1 $field", after="HEXPIRE $key 9000 FIELDS 1 $field"),
]
SET = [
    *shapes("""SCARD $key; SISMEMBER $key $element; SMISMEMBER $key $element*10; SMEMBERS $key; SRANDMEMBER $key
        SRANDMEMBER $key 5; SRANDMEMBER $key -5; SRANDMEMBER $key -1000
        SSCAN $key 0; SSCAN $key $cursor; SINTER $key*2; SINTERCARD 2 $key*2
        SINTERSTORE out $key*2; SUNION $key*2; SUNIONSTORE out $key*2; SDIFF $key*2; SDIFFSTORE out $key*2"""),
    Shape("SADD $key $new", after="SREM $key $new"),
    Shape("SADD $newkey $element*20", after="DEL $newkey"),
    Shape("SREM $key $element", after="SADD $key $element"),
    Shape("SMOVE $key $other $new", "SADD $key $new", "SREM $other $new"),
    *on_copy("SPOP $copy"),
    *on_copy("SPOP $copy $half", once_per_key=True),
]
MANY_SETS = shapes("""SDIFFSTORE out $key $small*200; SUNIONSTORE out $key $small*200; SINTERSTORE out $key $small*200
    SINTER $key $small; SDIFF $small $key; SINTERCARD 2 $key*2 LIMIT 10""")
ZSET = [
    *shapes("""ZCARD $key; ZSCORE $key $element; ZMSCORE $key $element*10; ZRANK $key $element; ZREVRANK $key $element
        ZCOUNT $key $score +inf; ZRANGE $key $rank $rank+9; ZRANGE $key 0 -1 WITHSCORES; ZREVRANGE $key 0 9 WITHSCORES
        ZRANGEBYSCORE $key $score +inf LIMIT 0 10; ZREVRANGEBYSCORE $key +inf -inf LIMIT $rank 10; ZRANGESTORE out $key 0 $half
        ZRANDMEMBER $key; ZRANDMEMBER $key 5 WITHSCORES; ZRANDMEMBER $key -1000
        ZSCAN $key 0; ZSCAN $key $cursor; ZINTER 2 $key*2; ZINTERCARD 2 $key*2
        ZINTERSTORE out 2 $key*2; ZUNION 2 $key*2; ZUNIONSTORE out 2 $key*2; ZDIFF 2 $key*2; ZDIFFSTORE out 2 $key*2"""),
    Shape("ZADD $key $score $new", after="ZREM $key $new"),
    *shapes("ZINCRBY $key 7.5 $element; ZREM $key $element; ZREMRANGEBYSCORE $key $score $score", after="ZADD $key $score $element"),
    *shapes("ZPOPMIN $key; BZPOPMIN $key 1; ZMPOP 1 $key MIN; BZMPOP 1 1 $key MIN; ZREMRANGEBYRANK $key 0 0", "ZADD $key -1 $new"),
    *shapes("ZPOPMAX $key; BZPOPMAX $key 1", "ZADD $key 1000000 $new"),
    *on_copy("ZREMRANGEBYRANK $copy 0 $half", once_per_key=True),
]
MANY_ZSETS = shapes("""ZDIFFSTORE out 201 $key $small*200; ZUNIONSTORE out 201 $key $small*200
    ZINTERSTORE out 201 $key $small*200; ZINTER 2 $key $small; ZDIFF 2 $small $key; ZINTERCARD 2 $key*2 LIMIT 10""")
LEX = [
    *shapes("ZLEXCOUNT $key $lex +; ZRANGEBYLEX $key $lex + LIMIT 0 10; ZREVRANGEBYLEX $key $lex - LIMIT 0 10"),
    Shape("ZREMRANGEBYLEX $key $lex $lex", after="ZADD $key 0 $element"),
]
GEO = [
    *shapes("""GEOPOS $key $element; GEOHASH $key $element; GEODIST $key $element*2; GEORADIUS $key $lon $lat 3 km
        GEORADIUS_RO $key $lon $lat 3 km WITHCOORD WITHDIST; GEORADIUSBYMEMBER $key $element 3 km
        GEORADIUSBYMEMBER_RO $key $element 30 km COUNT 5 ANY; GEOSEARCH $key FROMLONLAT $lon $lat BYRADIUS 10 km ASC COUNT 10
        GEOSEARCHSTORE out $key FROMMEMBER $element BYBOX 6 6 km"""),
    Shape("GEOADD $key $lon $lat $new", after="ZREM $key $new"),
]
STREAM = [
    *shapes("""XLEN $key; XRANGE $key $id + COUNT 10; XRANGE $key - +; XREVRANGE $key + - COUNT 10
        XREAD COUNT 10 BLOCK 1000 STREAMS $key 0; XPENDING $key group; XPENDING $key group $id + 10
        XPENDING $key group - + 10 second; XPENDING $key group IDLE 9000000 - + 10; XINFO STREAM $key; XINFO STREAM $key FULL
        XINFO GROUPS $key; XINFO CONSUMERS $key group; XREADGROUP GROUP group first COUNT 10 STREAMS $key 0"""),
    *shapes("XREADGROUP GROUP new first COUNT 1 STREAMS $key >; XGROUP SETID $key new $id; XGROUP CREATECONSUMER $key new $newkey",
            "XGROUP CREATE $key new 0", "XGROUP DESTROY $key new"),
    Shape("XGROUP CREATE $key $newkey 0", after="XGROUP DESTROY $key $newkey"),
    *on_copy("""XADD $copy * field $new; XADD $copy MAXLEN $size * field $new; XDEL $copy $id; XDELEX $copy DELREF IDS 1 $id
        XACK $copy group $id; XACKDEL $copy group IDS 1 $id; XNACK $copy group FAIL IDS 1 $id; XCLAIM $copy group third 0 $id
        XAUTOCLAIM $copy group third 0 $id COUNT 10; XSETID $copy 9000000-0; XCFGSET $copy IDMP-MAXSIZE 50
        XIDMPRECORD $copy producer $newkey $id"""),
    *on_copy("XTRIM $copy MAXLEN $half; XGROUP DESTROY $copy group; XGROUP DELCONSUMER $copy group first", once_per_key=True),
]
MANY_GROUPS = [
    Shape("XADD $key MAXLEN 1 ACKED * field $new", note="read by all groups", redis_only=True),
    Shape("XADD $key MAXLEN 1 ACKED * field $new", "XGROUP CREATE $key late 0", "XGROUP DESTROY $key late; XTRIM $key MAXLEN 1",
          "unread by one group", redis_only=True),
]
SORT = shapes("SORT $key; SORT $key BY weight:* GET # STORE out")
SERVER = shapes("PING; INFO clients; INFO; CLIENT LIST; CONFIG GET maxmemory; CONFIG GET *max*")
CLUSTER = shapes("""GET $key; KEYS {tag}*; SCAN 0 MATCH {tag}*; SCAN $cursor MATCH {tag}* COUNT 100; SCAN $cursor COUNT 100
    RANDOMKEY; DBSIZE; CLUSTER COUNTKEYSINSLOT 8338; CLUSTER GETKEYSINSLOT 8338 10""")


def collections(kind: str, length: int = SHORT) -> list[DataSet]:
    """Many packed collections and a few large ones, each at a usual size and at ten times that."""
    return [DataSet(kind, keys, size, length) for keys, size in ((500, 10), (100, 100), (4, 2000), (2, 20_000))]


def short_and_long(kind: str) -> list[DataSet]:
    return [*collections(kind), DataSet(kind, 500, 10, LONG), DataSet(kind, 4, 2000, LONG)]


SUITES: list[tuple[list[DataSet], list[Shape]]] = [
    ([DataSet("string", keys, length=length) for keys, length in ((20_000, SHORT), (2000, 1000), (500, 10_000), (100, 100_000))],
     STRING + ANY_TYPE),
    ([DataSet("string", 2, length=length) for length in (100, 1000)], shapes("LCS $key*2; LCS $key*2 LEN")),
    ([DataSet("string", 20_000, length=0)], COUNTER),
    ([DataSet("string", keys) for keys in (10_000, 100_000)], KEYSPACE),
    ([DataSet("string", 100_000)], EVICTION),
    ([DataSet("string with TTL", keys) for keys in (10_000, 100_000)], EXPIRY),
    ([DataSet("bitmap", 30, length=length) for length in (100, 12_000, 120_000)], BITMAP),
    ([DataSet("HyperLogLog", 14, size) for size in (100, 1000, 10_000)], HYPERLOGLOG),
    (short_and_long("list"), LIST + COLLECTION),
    (collections("list", 0), SORT),
    (short_and_long("hash"), HASH + COLLECTION),
    (short_and_long("hash with TTL"), FIELD_EXPIRY + ANY_TYPE),
    ([DataSet(kind, 20, 500) for kind in ("hash", "hash with TTL")], shapes("HRANDFIELD $key -1000; HRANDFIELD $key 100")),
    (short_and_long("set") + collections("set", 0), SET + COLLECTION),
    ([DataSet("set", 2, size, length, small_keys=200) for size in (2000, 20_000) for length in (SHORT, 0)], MANY_SETS),
    (short_and_long("zset"), ZSET + COLLECTION),
    ([DataSet("zset", 2, size, small_keys=200) for size in (2000, 20_000)], MANY_ZSETS),
    (short_and_long("zset with equal scores"), LEX),
    (collections("geo"), GEO),
    (short_and_long("stream"), STREAM + COLLECTION),
    ([DataSet("stream with many groups", 1, size) for size in (500, 5000)], MANY_GROUPS),
    ([DataSet("string", 1, clients=clients) for clients in (200, 2000)], SERVER),
    ([DataSet("string", keys, cluster=True) for keys in (20_000, 200_000)], CLUSTER),
]
