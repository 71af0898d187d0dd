"""redis-py with maintenance notifications. The arguments are `counters` and the keys of each client, separated by commas.

PROOF_VARIANT is `asyncio`, or one of VARIANTS. PROOF_PAUSE_MS is the time between two writes.
"""

import asyncio
import os
import threading
import time

import journal
import redis
import redis.asyncio
from journal import record
from redis.backoff import NoBackoff
from redis.maint_notifications import EndpointType, MaintNotificationsConfig
from redis.retry import Retry

NO_RETRY = {"retry": Retry(NoBackoff(), 0)}
VARIANTS: dict[str, dict[str, object]] = {
    "default": {},
    # A notification shortens this client's timeout to the relaxed one.
    "no-timeout": {"socket_timeout": None, **NO_RETRY},
    "moving": {"maint_notifications_config": MaintNotificationsConfig(endpoint_type=EndpointType.NONE), **NO_RETRY},
}
PAUSE_S = int(os.environ.get("PROOF_PAUSE_MS", "50")) / 1000


def count(keys: list[str], options: dict[str, object]) -> None:
    client = redis.Redis(journal.HOSTS[0], journal.PORT, password=journal.PASSWORD, **options)
    for number in journal.until_stopped():
        key, start = keys[number % len(keys)], time.monotonic()
        try:
            record("ack", key, client.incr(key), round((time.monotonic() - start) * 1000))
        except redis.RedisError as error:
            record("error", ascii(error))
        time.sleep(PAUSE_S)


async def count_with_asyncio(keys: list[str]) -> None:
    client = redis.asyncio.Redis(host=journal.HOSTS[0], port=journal.PORT, password=journal.PASSWORD)
    for number in journal.until_stopped():
        key, start = keys[number % len(keys)], time.monotonic()
        try:
            record("ack", key, await client.incr(key), round((time.monotonic() - start) * 1000))
        except redis.RedisError as error:
            record("error", ascii(error))
        await asyncio.sleep(PAUSE_S)


def counters(*clients: str) -> None:
    variant = os.environ["PROOF_VARIANT"]
    for keys in (client.split(",") for client in clients):
        if variant == "asyncio":
            threading.Thread(target=asyncio.run, args=[count_with_asyncio(keys)]).start()
        else:
            threading.Thread(target=count, args=[keys, VARIANTS[variant]]).start()
    # Once the main thread has ended, asyncio can start no thread to resolve the host.
    threading.Event().wait()


if __name__ == "__main__":
    journal.run_role(counters)
