"""An RQ application for tests/queues/run: the settings for `rq worker --config rq_app`, the job, and a producer.

    rq_app.py NAME JOBS_PER_SECOND

The environment variable QUEUES_CONFIG holds the sentinels, the password and the directory for the records.
"""

import itertools
import json
import os
import sys
import time

import redis
import redis.backoff
import redis.retry
import rq

config = json.loads(os.environ["QUEUES_CONFIG"])

SENTINEL = {
    "INSTANCES": [tuple(address) for address in config["sentinels"]],
    "MASTER_NAME": config["group"],
    "PASSWORD": config["password"],
    "SOCKET_TIMEOUT": 5,
    "CONNECTION_KWARGS": {"socket_connect_timeout": 1},
    # By default redis-py retries an unreachable sentinel ten times before it asks the next one.
    "SENTINEL_KWARGS": {
        "socket_timeout": 1,
        "socket_connect_timeout": 1,
        "retry": redis.retry.Retry(redis.backoff.NoBackoff(), 0),
    },
}


def record(file_name: str, *fields: object) -> None:
    with open(os.path.join(config["records"], file_name), "a") as file:
        file.write(" ".join(map(str, fields)) + "\n")


def job(name: str) -> None:
    record("rq.ran", name)


def produce(producer: str, rate: float) -> None:
    sentinel = redis.Sentinel(
        SENTINEL["INSTANCES"],
        sentinel_kwargs=SENTINEL["SENTINEL_KWARGS"],
        password=SENTINEL["PASSWORD"],
        socket_timeout=SENTINEL["SOCKET_TIMEOUT"],
        **SENTINEL["CONNECTION_KWARGS"],
    )
    queue = rq.Queue("work", connection=sentinel.master_for(SENTINEL["MASTER_NAME"]))
    for number in itertools.count():
        due, name = time.monotonic() + 1 / rate, f"{producer}-{number}"
        try:
            # Without `retry`, RQ moves a job whose worker lost its connection to the failed job registry.
            # An abandoned job is noticed 60 s after `job_timeout`. Keeping no results keeps the data set small.
            enqueued = queue.enqueue("rq_app.job", name, retry=rq.Retry(max=3), job_timeout=30, result_ttl=0)
        except redis.RedisError as error:
            print(time.strftime("%T"), name, repr(error), file=sys.stderr, flush=True)
        else:
            record(f"rq.acknowledged.{producer}", name, enqueued.id, time.time())
        time.sleep(max(0, due - time.monotonic()))


if __name__ == "__main__":
    produce(sys.argv[1], float(sys.argv[2]))
