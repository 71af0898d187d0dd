"""Shared by `command_cost` and `memory_cost`: the compared servers, pre-encoded pipelines and tables of ratios."""

import re
import select
import socket
import statistics
from collections.abc import Iterable, Sequence

from tests.lab.programs import select_peer
from tests.lab.resp import ReplyError, encode

SERVERS = ("vedette", "redis-server", "valkey-server")
HIGH_RATIO = 1.5
TIMEOUT_SECONDS = 120
MARKER = b"end of the pipeline"
# Replies are searched and not parsed, because parsing would take far longer than the server does.
ERROR = re.compile(rb"\r\n-([A-Z]{3,} [^\r]*)")

Word = bytes | str | int | float


def select_both_peers() -> None:
    # Redis must end up first on PATH, because Valkey also installs a `redis-server`.
    select_peer("valkey9")
    select_peer("redis8")


def bulk(word: Word) -> bytes:
    data = word if isinstance(word, bytes) else str(word).encode()
    return b"$%d\r\n%s\r\n" % (len(data), data)


def exchange(connection: socket.socket, requests: bytes) -> bytes:
    """Sends a pipeline and returns its unparsed replies. An error among them raises ReplyError."""
    unsent, end = memoryview(requests + encode("ECHO", MARKER)), bulk(MARKER)
    replies = bytearray(b"\r\n")
    while not replies.endswith(end):
        # A server may stop reading while its replies are unread.
        readable, writable, _ = select.select([connection], [connection] if unsent else [], [], TIMEOUT_SECONDS)
        if not readable and not writable:
            raise TimeoutError(f"no reply within {TIMEOUT_SECONDS} s")
        if writable:
            unsent = unsent[connection.send(unsent) :]
        if readable:
            if not (data := connection.recv(1 << 18)):
                raise ConnectionError("the server closed the connection")
            replies += data
    if b"-" in replies and (error := ERROR.search(replies)):
        raise ReplyError(error[1].decode(errors="replace"))
    return bytes(memoryview(replies)[2 : -len(end)])


def ratio(figures: dict[str, float]) -> float:
    """Vedette's figure divided by that of the better peer."""
    return figures["vedette"] / min(value for name, value in figures.items() if name != "vedette")


def summary(ratios: Sequence[float], limit: float = HIGH_RATIO) -> str:
    high = sum(value > limit for value in ratios)
    return f"{len(ratios):,} rows: the median ratio is {statistics.median(ratios):.2f}, with {high} above {limit}.\n"


def ratio_table(rows: Iterable[Sequence[str]]) -> str:
    lines = [("Ratio", *SERVERS, "Shape"), ("--:",) * (1 + len(SERVERS)) + ("---",), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)
