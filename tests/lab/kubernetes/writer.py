"""A redis-py client that writes throughout a scenario and remembers what WAIT confirmed."""

import itertools
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.lab.kubernetes.support import background, step, wait_for

ERRORS = (redis.RedisError, redis.exceptions.RedisClusterException, OSError)


class Writer:
    def __init__(self, host, cluster=False, **options):
        self.cluster = cluster
        # A retry could send WAIT on a new connection, where it would confirm nothing.
        self.options = {"host": host, "socket_timeout": 15, "socket_connect_timeout": 2, **options}
        self.options["retry"] = Retry(NoBackoff(), 0)
        self.confirmed = []
        self.errors = set()
        self.longest_gap = 0
        self.must_reconnect = False
        background(self.write)

    def connect(self):
        return (redis.RedisCluster if self.cluster else redis.Redis)(**self.options)

    def write(self):
        client, last = None, None
        for number in itertools.count():
            key = f"key:{number}"
            if self.must_reconnect and client:
                client.close()
                client, self.must_reconnect = None, False
            try:
                client = client or self.connect()
                server = client.get_redis_connection(client.get_node_from_key(key)) if self.cluster else client
                if server.pipeline(transaction=False).set(key, key).wait(1, 2000).execute()[1] >= 1:
                    self.confirmed.append(key)
                    now = time.monotonic()
                    self.longest_gap, last = max(self.longest_gap, now - (last or now)), now
            except ERRORS as error:
                self.errors.add(type(error).__name__)
                if client:
                    client.close()
                client = None
                time.sleep(0.1)
            time.sleep(0.02)

    def verify(self):
        """Checks that writes continue and that every confirmed write is there. Returns the kinds of error seen."""
        target = len(self.confirmed) + 30
        wait_for("confirmed writes", lambda: len(self.confirmed) >= target)
        keys = list(self.confirmed)
        with self.connect() as client:
            values = client.mget_nonatomic(keys) if self.cluster else client.mget(keys)
        lost = [key for key, value in zip(keys, values, strict=True) if value != key.encode()]
        assert not lost, f"lost {len(lost)} of {len(keys)} confirmed writes: {lost[:10]}"
        errors, gap = self.errors, self.longest_gap
        self.errors, self.longest_gap = set(), 0
        step(f"  {len(keys)} confirmed writes, none lost; longest gap {gap:.1f} s; errors: {sorted(errors)}")
        return errors
