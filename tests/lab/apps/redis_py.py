"""redis-py. The arguments are a role and its arguments, or the ports of the sentinels for `switchover`."""

import contextlib
import itertools
import json
import select
import sys
import threading
import time

import journal
import redis
from journal import record
from redis import maint_notifications as maint
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.exceptions import RedisClusterException
from redis.retry import Retry
from redis.sentinel import MasterNotFoundError, Sentinel

GROUP = "mymaster"
TIMEOUT_S = 60


def eventually(what, attempt):
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            found = attempt()
            if found:
                return found
            why = "not yet"
        except (redis.RedisError, MasterNotFoundError) as error:
            why = repr(error)
        assert time.monotonic() < deadline, f"{what}: {why}"
        time.sleep(0.05)


def switchover(*ports):
    """Follows a switchover as a Sentinel client."""
    ports = [int(port) for port in ports]
    sentinels = Sentinel([("127.0.0.1", port) for port in ports], socket_timeout=5, decode_responses=True)
    before = eventually("a master is named", lambda: sentinels.discover_master(GROUP))
    eventually("two replicas are listed", lambda: len(sentinels.discover_slaves(GROUP)) == 2)

    master = sentinels.master_for(GROUP)
    replica = sentinels.slave_for(GROUP)
    eventually("a first write is taken", lambda: master.set("client:key", "before"))
    eventually("a replica acknowledges it", lambda: master.wait(1, 2000) >= 1)
    eventually("a replica has the write", lambda: replica.get("client:key") == "before")

    sentinel = redis.Redis(port=ports[0], decode_responses=True)
    events = sentinel.pubsub(ignore_subscribe_messages=True)
    events.subscribe("+switch-master")
    # This reads the confirmation, so that the event cannot be missed.
    events.get_message(timeout=TIMEOUT_S)

    def begins():
        try:
            return sentinel.execute_command("SENTINEL", "FAILOVER", GROUP) in ("OK", True, b"OK")
        except redis.ResponseError as error:
            # An earlier attempt has started it, but lost its reply.
            if "already in progress" in str(error):
                return True
            raise

    eventually("a switchover begins", begins)

    message = eventually("+switch-master is published", lambda: events.get_message(timeout=1))
    name, old_host, old_port, new_host, new_port = message["data"].split(" ")
    assert (name, old_host, int(old_port)) == (GROUP, *before), message
    after = (new_host, int(new_port))
    assert after != before, message
    eventually("the sentinels name the new master", lambda: sentinels.discover_master(GROUP) == after)

    # The same client works again, because its pool asks the sentinels.
    eventually("the client writes to the new master", lambda: master.set("client:key", "after"))
    eventually("and reads it there", lambda: master.get("client:key") == "after")
    assert sentinel.info("sentinel")["master0"]["name"] == GROUP, sentinel.info("sentinel")
    eventually("the group is healthy", lambda: sentinel.info("sentinel")["master0"]["status"] == "ok")
    print("ok")


def cache(port):
    """Client-side caching over RESP3. The output is compared between servers, so it must not depend on time."""
    # The library demands version 7.4, which neither server reports, but uses only commands of version 6.
    redis.connection.CacheProxyConnection.MIN_ALLOWED_VERSION = "7.0.0"
    port = int(port)
    cached = redis.Redis(port=port, protocol=3, decode_responses=True, cache_config=CacheConfig(max_size=100))
    other = redis.Redis(port=port, decode_responses=True)
    other.flushall()

    def cached_keys():
        return sorted({key for entry in cached.get_cache().collection for key in entry.redis_keys})

    def reads(what, read, wanted):
        """Waits for the invalidation."""
        deadline = time.monotonic() + TIMEOUT_S
        while (found := read()) != wanted:
            assert time.monotonic() < deadline, f"{what}: {found!r}, not {wanted!r}"
            time.sleep(0.01)
        print(what, found, cached_keys())

    other.set("text", "one")
    other.hset("hash", mapping={"f": "1", "g": "2"})
    other.rpush("list", "a", "b")
    other.sadd("set", "m")
    other.zadd("zset", {"m": 1})
    reads("text", lambda: cached.get("text"), "one")
    reads("text again", lambda: cached.get("text"), "one")
    reads("hash", lambda: cached.hgetall("hash"), {"f": "1", "g": "2"})
    reads("list", lambda: cached.lrange("list", 0, -1), ["a", "b"])
    reads("set", lambda: cached.sismember("set", "m"), 1)
    reads("zset", lambda: cached.zscore("zset", "m"), 1.0)
    reads("many", lambda: cached.mget("text", "none"), ["one", None])

    # These come from the cache, so the server counts none.
    before = other.info("stats")["keyspace_hits"]
    for _ in range(100):
        cached.get("text"), cached.hgetall("hash")
    print("asked of the server:", other.info("stats")["keyspace_hits"] - before)

    # Each way in which a key can change must invalidate it.
    other.set("text", "two")
    reads("changed", lambda: cached.get("text"), "two")
    other.hincrby("hash", "f", 5)
    reads("counted", lambda: cached.hgetall("hash"), {"f": "6", "g": "2"})
    other.delete("text")
    reads("deleted", lambda: cached.get("text"), None)
    other.rename("list", "text")
    other.set("passing", "soon over")
    reads("there", lambda: cached.get("passing"), "soon over")
    other.pexpire("passing", 20)
    reads("past its time", lambda: cached.get("passing"), None)
    other.set("other:text", "by a script")
    reads("before a script", lambda: cached.get("other:text"), "by a script")
    other.eval("return redis.call('SET', KEYS[1], 'by a script again')", 1, "other:text")
    reads("by a script", lambda: cached.get("other:text"), "by a script again")
    with other.pipeline() as pipeline:
        pipeline.set("other:text", "together").set("more", "1").execute()
    reads("in a transaction", lambda: cached.get("other:text"), "together")
    cached.set("other:text", "own")
    reads("own", lambda: cached.get("other:text"), "own")
    other.flushall()
    reads("flushed", lambda: cached.get("other:text"), None)
    other.client_kill_filter(_type="normal", skipme=True)
    other.set("other:text", "after the connection was lost")
    reads("reconnected", lambda: cached.get("other:text"), "after the connection was lost")
    print("ok")


def notifications(master, sentinel):
    """Prints the maintenance notifications that a master sends in a switchover."""
    received = []
    handle = maint.MaintNotificationsConnectionHandler.handle_notification

    def handle_and_record(self, notification):
        received.append(type(notification).__name__)
        handle(self, notification)
        # In this state the library extends its timeouts.
        if isinstance(notification, maint.NodeFailingOverNotification):
            assert notification.ttl > 0, notification
            assert self.connection.maintenance_state is maint.MaintenanceState.MAINTENANCE

    maint.MaintNotificationsConnectionHandler.handle_notification = handle_and_record
    config = maint.MaintNotificationsConfig(enabled=True, endpoint_type=maint.EndpointType.NONE)
    client = redis.Redis(port=int(master), protocol=3, single_connection_client=True, maint_notifications_config=config)
    operator = redis.Redis(port=int(sentinel), decode_responses=True)
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            assert client.set("client:key", "before")
            break
        except redis.ConnectionError as error:
            # Its lease may be late on a busy machine.
            assert time.monotonic() < deadline, error
            time.sleep(0.02)
    while True:
        try:
            operator.execute_command("SENTINEL", "FAILOVER", GROUP)
            break
        except redis.ResponseError as error:
            # A fleet that has just started may not be ready for it.
            assert time.monotonic() < deadline, error
            time.sleep(0.1)
    while not received:
        try:
            client.get("client:key")
        except (redis.ConnectionError, redis.ReadOnlyError):
            pass
        assert time.monotonic() < deadline, "no notification has arrived"
        time.sleep(0.001)
    print(*received)
    print("ok")


def cluster(port):
    """tests/real_processes/cluster/clients.rs describes the dialogue."""
    client = redis.RedisCluster("127.0.0.1", int(port), decode_responses=True)
    numbers, written, errors = itertools.count(1), [], []

    def write():
        number = next(numbers)
        try:
            client.set(f"redis-py:{number}", number)
            written.append(number)
        except (redis.RedisError, RedisClusterException) as error:
            errors.append(f"{type(error).__name__}: {error}")
        time.sleep(0.005)

    while True:
        while not select.select([sys.stdin], [], [], 0)[0]:
            write()
        if not sys.stdin.readline():
            break
        goal = len(written) + 50
        while len(written) < goal:
            write()
        values = client.mget_nonatomic([f"redis-py:{n}" for n in written])
        missing = sum(value != str(n) for n, value in zip(written, values, strict=True))
        print(json.dumps({"written": len(written), "missing": missing, "errors": errors}), flush=True)
        written.clear()
        errors.clear()


class ObservedConnection(redis.Connection):
    """Records failures here, because the pool and RQ's worker hide some."""

    is_established = False

    @contextlib.contextmanager
    def observed(self):
        try:
            yield
        except redis.RedisError as error:
            # The library probes for optional features when it connects.
            if "unknown subcommand" not in str(error).lower():
                error.is_recorded = True
                record("error", type(error).__name__, ascii(str(error)))
            if self.is_established and isinstance(error, redis.ConnectionError | redis.TimeoutError):
                self.is_established = False
                record("closed")
            raise

    def read_response(self, *args, **options):
        with self.observed():
            reply = super().read_response(*args, **options)
        self.is_established = True
        return reply

    def can_read(self, *args, **options):
        with self.observed():
            return super().can_read(*args, **options)


def connect_without_retries(protocol):
    pool = redis.ConnectionPool(
        connection_class=ObservedConnection,
        host=journal.HOSTS[0],
        port=journal.PORT,
        password=journal.PASSWORD,
        protocol=protocol,
        retry=Retry(NoBackoff(), 0),
        socket_timeout=60,
    )
    return redis.Redis(connection_pool=pool)


def repeat(write, pause):
    for number in journal.until_stopped():
        try:
            write(number)
        except redis.RedisError as error:
            if not getattr(error, "is_recorded", False):
                record("error", type(error).__name__, ascii(str(error)))
            time.sleep(0.25)
        time.sleep(pause)


def plain():
    client = connect_without_retries(3)

    def write(number):
        is_transaction = number % 2 == 0
        items = [(f"{number}.{n}", f"py:{(number if is_transaction else number + n) % 31}") for n in range(3)]
        pipeline = client.pipeline(transaction=is_transaction)
        for item, key in items:
            pipeline.rpush(key, item)
        for (item, key), length in zip(items, pipeline.execute(), strict=True):
            record("ack", item, key, length)

    repeat(write, 0.02)


def counters(*clients):
    """With the default timeouts and retries."""
    if redis.VERSION[0] < 8:
        sys.exit(f"redis-py {redis.__version__} has no default timeout; this test needs version 8")

    def count(keys):
        # Not from_url(), whose clients do not retry.
        client = redis.Redis(journal.HOSTS[0], journal.PORT, password=journal.PASSWORD)

        def write(number):
            key, start = keys[number % len(keys)], time.monotonic()
            value = client.incr(key)
            record("ack", key, value, round((time.monotonic() - start) * 1000))

        repeat(write, 0.02)

    for keys in clients:
        threading.Thread(target=count, args=[keys.split(",")]).start()


if __name__ == "__main__":
    journal.run_role(switchover, cache, notifications, cluster, plain, counters)
