"""A data set like that of an application: JSON-like strings, small hashes, and large collections of each type."""

import contextlib
import json
import random
import socket
from collections.abc import Iterator

from benches.lib.cost import Word, bulk, exchange

WORDS = [f"{stem}{number}" for stem in ("order", "user", "item", "page", "event") for number in range(400)]
LARGE_ELEMENTS = 100_000
BATCH_ELEMENTS = 500
BATCH_BYTES = 1 << 20


def document(rng: random.Random) -> str:
    items = [{"sku": rng.choice(WORDS), "count": rng.randrange(100), "price": rng.randrange(10**5)} for _ in range(rng.randint(3, 14))]
    return json.dumps({"id": f"{rng.getrandbits(128):032x}", "owner": rng.choice(WORDS), "items": items})


def large_collections(rng: random.Random, number: int) -> Iterator[list[Word]]:
    for first in range(0, LARGE_ELEMENTS, BATCH_ELEMENTS):
        members = [f"{rng.choice(WORDS)}:{at}" for at in range(first, first + BATCH_ELEMENTS)]
        yield ["ZADD", f"ranking:{number}", *(word for member in members for word in (rng.randrange(10**7) / 4, member))]
        yield ["SADD", f"members:{number}", *members]
        yield ["RPUSH", f"queue:{number}", *members]
        for member in members[::5]:
            yield ["XADD", f"events:{number}", "*", "type", rng.choice(WORDS), "subject", member]


def commands(megabytes: int) -> Iterator[list[Word]]:
    """The size is roughly the memory that Redis needs."""
    rng = random.Random(1)
    documents = [document(rng) for _ in range(20_000)]
    for number in range(megabytes * 1200):
        yield ["SET", f"document:{number}", rng.choice(documents)]
    for number in range(megabytes * 800):
        fields = ("name", rng.choice(WORDS), "email", f"{rng.choice(WORDS)}@example.com", "visits", rng.randrange(10**4))
        yield ["HSET", f"user:{number}", *fields, "token", f"{rng.getrandbits(64):016x}"]
    for number in range(-(-megabytes // 100)):
        yield from large_collections(rng, number)


def pipelines(megabytes: int) -> list[bytes]:
    batches, batch = [], bytearray()
    for words in commands(megabytes):
        batch += b"*%d\r\n%s" % (len(words), b"".join(map(bulk, words)))
        if len(batch) >= BATCH_BYTES:
            batches.append(bytes(batch))
            batch.clear()
    return [*batches, bytes(batch)]


def fill(port: int, batches: list[bytes]) -> None:
    with contextlib.closing(socket.create_connection(("127.0.0.1", port))) as connection:
        connection.setblocking(False)
        for batch in batches:
            exchange(connection, batch)
