"""A client of a transparent proxy. An error, a closed connection, a gap or a repeat ends the scenario."""

import contextlib
import threading
from collections.abc import Iterator

import redis

from tests.lab.kubernetes.support import step

# In a cluster of two shards, one on each.
KEYS = ("a", "b")


@contextlib.contextmanager
def counting(connection: redis.Connection) -> Iterator[None]:
    """Takes a bare connection, because a client's pool would replace a closed one unnoticed."""

    def increment() -> list[int]:
        connection.send_packed_command(connection.pack_commands([("INCR", key) for key in KEYS]))
        return [connection.read_response() for _ in KEYS]

    def count(values: list[int]) -> None:
        is_last = False
        while not is_last:
            is_last = stop.wait(0.02)
            values = [value + 1 for value in values]
            assert increment() == values
        step(f"  counted to {values} on one connection")

    stop = threading.Event()
    thread = threading.Thread(target=count, args=[increment()], daemon=True)
    thread.start()
    yield
    stop.set()
    thread.join()
    connection.disconnect()
