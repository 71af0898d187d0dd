"""redis-py without retries and with its defaults, and RQ. applications.py describes the journal."""

import contextlib
import itertools
import os
import signal
import sys
import threading
import time

import redis
import rq
from redis.backoff import NoBackoff
from redis.retry import Retry


def record(*fields):
    with open(os.environ["PROOF_JOURNAL"], "a") as file:
        file.write(" ".join(map(str, fields)) + "\n")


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


def connect(protocol):
    pool = redis.ConnectionPool(
        connection_class=ObservedConnection,
        host=os.environ["PROOF_HOST"],
        port=int(os.environ["PROOF_PORT"]),
        password=os.environ["PROOF_PASSWORD"],
        protocol=protocol,
        retry=Retry(NoBackoff(), 0),
        socket_timeout=60,
    )
    return redis.Redis(connection_pool=pool)


def repeat(write, pause):
    for number in itertools.count():
        if os.path.exists(os.environ["PROOF_STOP"]):
            break
        try:
            write(number)
        except redis.RedisError as error:
            if not getattr(error, "is_recorded", False):
                record("error", type(error).__name__, ascii(str(error)))
            time.sleep(0.25)
        time.sleep(pause)
    record("stopped")
    signal.pause()


def plain():
    client = connect(3)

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
    if redis.VERSION[0] < 8:
        sys.exit(f"redis-py {redis.__version__} has no default timeout; this test needs version 8")

    def count(keys):
        # Not from_url(), whose clients do not retry.
        client = redis.Redis(os.environ["PROOF_HOST"], int(os.environ["PROOF_PORT"]), password=os.environ["PROOF_PASSWORD"])

        def write(number):
            key, start = keys[number % len(keys)], time.monotonic()
            value = client.incr(key)
            record("ack", key, value, round((time.monotonic() - start) * 1000))

        repeat(write, 0.02)

    for keys in clients:
        threading.Thread(target=count, args=[keys.split(",")]).start()


def producer():
    queue = rq.Queue(connection=connect(2))

    def write(number):
        queue.enqueue("python_apps.record", "got", number, retry=rq.Retry(max=3), job_timeout=30, result_ttl=0)
        record("ack", number)

    repeat(write, 0.2)


def worker():
    rq.SimpleWorker(["default"], connection=connect(2), worker_ttl=45, maintenance_interval=30).work(logging_level="WARNING")


if __name__ == "__main__":
    {"plain": plain, "counters": counters, "producer": producer, "worker": worker}[sys.argv[1]](*sys.argv[2:])
