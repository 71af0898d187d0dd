"""Checks a history of registers, lists, counters and locks for linearizability, one key at a time.

No search is needed: every written value is unique, and every reply names the state that it saw. An operation
with an unknown outcome may take effect at any time after its invocation, or never. A refused operation must
have no effect.
"""

import bisect
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

OK, REFUSED, UNKNOWN = "ok", "refused", "unknown"
LOST, STALE, HELD_TWICE, EXECUTED, OTHER = "lost_writes", "stale_reads", "locks_held_twice", "refused_but_executed", "other"
VIOLATIONS = (LOST, STALE, HELD_TWICE, EXECUTED, OTHER)


@dataclass
class Operation:
    """The prefix of `key` is the type of the object.

    register  set(value), get -> value
    list      push(value) -> length, length -> length, last -> value
    pair      two lists that only change together: push(value) -> [length, length], length -> [length, length]
    counter   incr -> count, get -> count
    lock      acquire(token) -> None or the holder's token, release(token) -> 1 or 0
    """

    key: str
    kind: str
    argument: str | None = None
    # For a refused operation, the error code.
    result: Any = None
    invoked: float = 0
    returned: float = math.inf
    outcome: str = UNKNOWN
    server: str = ""
    # The operations of one connection are listed in the order in which they were sent.
    connection: str = ""

    def changed_data(self) -> bool:
        """Whether this is an acknowledged write."""
        if self.kind == "acquire":
            return self.outcome == OK and self.result is None
        if self.kind == "release":
            return self.outcome == OK and self.result == 1
        return self.outcome == OK and self.kind in ("set", "push", "incr")

    def deadline(self) -> float:
        """The latest time at which the operation can have taken effect."""
        return self.returned if self.outcome == OK else math.inf


class Ranked(NamedTuple):
    """An operation whose place in the order is known: it made or saw version `version` of its key."""

    version: int
    is_read: bool
    operation: Operation

    def rank(self) -> tuple[int, bool]:
        return self.version, self.is_read


class Span(NamedTuple):
    """The operations that made or saw one value. It existed by `first_return`, and still at `last_invocation`."""

    first_return: float
    last_invocation: float

    @staticmethod
    def of(operations: Sequence[Operation]) -> "Span":
        return Span(min(op.deadline() for op in operations), max(op.invoked for op in operations))


def count_overlaps(spans: Iterable[Span]) -> int:
    """The number of values that must come both before and after an earlier one (Gibbons and Korach, 1997)."""
    ordered = sorted(spans)
    firsts = [span.first_return for span in ordered]
    latest = list(itertools.accumulate((span.last_invocation for span in ordered), max))
    overlaps = 0
    for index, span in enumerate(ordered):
        predecessors = min(index, bisect.bisect_left(firsts, span.last_invocation))
        overlaps += predecessors > 0 and latest[predecessors - 1] > span.first_return
    return overlaps


def check_order(ranked: Sequence[Ranked]) -> Counter[str]:
    """Counts the operations that are ranked before one that had already returned."""
    by_return = sorted(ranked, key=lambda entry: entry.operation.deadline())
    returns = [entry.operation.deadline() for entry in by_return]
    highest = list(itertools.accumulate((entry.rank() for entry in by_return), max))
    found: Counter[str] = Counter()
    previous: dict[str, tuple[int, bool]] = {}
    for entry in ranked:
        operation = entry.operation
        finished = bisect.bisect_left(returns, operation.invoked)
        is_inverted = finished > 0 and highest[finished - 1] > entry.rank()
        if operation.connection and operation.outcome == OK:
            # Pipelined commands overlap in time, but must still execute in order.
            is_inverted |= previous.get(operation.connection, entry.rank()) > entry.rank()
            previous[operation.connection] = entry.rank()
        if is_inverted:
            found[STALE if entry.is_read else OTHER] += 1
    return found


def check_list(operations: Sequence[Operation], final: Sequence[str]) -> Counter[str]:
    found: Counter[str] = Counter()
    versions: dict[str | None, int] = {value: index for index, value in enumerate(final, 1)}
    pushed = {op.argument for op in operations if op.kind == "push"}
    found[OTHER] += len(final) - len(pushed & versions.keys())
    versions[None] = 0
    ranked = []
    for op in operations:
        if op.kind == "push":
            version = versions.get(op.argument)
            if version is None:
                found[LOST] += op.outcome == OK
            elif op.outcome == REFUSED:
                found[EXECUTED] += 1
            else:
                found[OTHER] += op.outcome == OK and op.result != version
                ranked.append(Ranked(version, False, op))
        elif op.outcome == OK:
            version = versions.get(op.result) if op.kind == "last" else op.result
            if version is None or version > len(final):
                # It saw a write that was lost later.
                found[STALE] += 1
            else:
                ranked.append(Ranked(version, True, op))
    return found + check_order(ranked)


def check_pair(operations: Sequence[Operation], final: Sequence[Sequence[str]]) -> Counter[str]:
    found = Counter({OTHER: int(final[0] != final[1])})
    as_list = []
    for op in operations:
        if op.outcome != OK:
            as_list.append(op)
        elif op.result[0] == op.result[1]:
            as_list.append(Operation(**{**vars(op), "result": op.result[0]}))
        else:
            found[OTHER] += 1
    return found + check_list(as_list, final[0])


def check_counter(operations: Sequence[Operation], final: str | None) -> Counter[str]:
    found: Counter[str] = Counter()
    total = int(final or 0)
    unclaimed = set(range(1, total + 1))
    ranked = []
    for op in operations:
        if op.outcome != OK:
            continue
        version, is_read = int(op.result or 0), op.kind == "get"
        if version > total or not (is_read or version in unclaimed):
            found[STALE if is_read else LOST] += 1
            continue
        if not is_read:
            unclaimed.remove(version)
        ranked.append(Ranked(version, is_read, op))
    # Giving the lowest count to the earliest increment satisfies the most real-time constraints.
    unknown = sorted((op for op in operations if op.kind == "incr" and op.outcome == UNKNOWN), key=lambda op: op.invoked)
    ranked += [Ranked(version, False, op) for version, op in zip(sorted(unclaimed), unknown, strict=False)]
    found[EXECUTED] += max(0, len(unclaimed) - len(unknown))
    return found + check_order(ranked)


def final_read(value: str | None) -> Operation:
    return Operation("", "get", result=value, invoked=math.inf, outcome=OK)


def check_register(operations: Sequence[Operation], final: str | None) -> Counter[str]:
    found: Counter[str] = Counter()
    writes = {op.argument: op for op in operations if op.kind == "set"}
    writes[None] = Operation("", "set", invoked=-math.inf, returned=-math.inf, outcome=OK)
    reads: dict[str | None, list[Operation]] = defaultdict(list)
    for op in [*operations, final_read(final)]:
        if op.kind == "get" and op.outcome == OK:
            reads[op.result].append(op)
    found[OTHER] += len(reads.keys() - writes.keys())
    spans = {}
    for value, write in writes.items():
        if write.outcome == REFUSED:
            found[EXECUTED] += bool(reads[value])
        elif write.outcome == OK or reads[value]:
            found[OTHER] += any(read.returned < write.invoked for read in reads[value])
            spans[value] = Span.of([write, *reads[value]])
    by_invocation = sorted((writes[value].invoked, span.first_return) for value, span in spans.items())
    invocations = [invoked for invoked, _ in by_invocation]
    earliest = list(itertools.accumulate((first for _, first in reversed(by_invocation)), min, initial=math.inf))[::-1]
    for value, span in spans.items():
        overwritten_by = earliest[bisect.bisect_right(invocations, span.first_return)]
        for read in reads[value]:
            found[LOST if read.invoked == math.inf else STALE] += read.invoked > overwritten_by
    # The counts above name the usual causes. This test is the exact one.
    if not +found:
        found[OTHER] += count_overlaps(spans.values())
    return +found


def check_lock(operations: Sequence[Operation], final: str | None) -> Counter[str]:
    found: Counter[str] = Counter()
    acquires = {op.argument: op for op in operations if op.kind == "acquire"}
    sightings: dict[str | None, list[Operation]] = defaultdict(list)
    releases: dict[str | None, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.kind == "release":
            releases[op.argument].append(op)
        elif op.outcome == OK and op.result is not None:
            sightings[op.result].append(op)
    if final is not None:
        sightings[final].append(final_read(final))
    found[OTHER] += len(sightings.keys() - acquires.keys())
    spans = []
    for token, acquire in acquires.items():
        released = [op for op in releases[token] if op.changed_data()]
        evidence = sightings[token] + released
        if not evidence and not acquire.changed_data():
            continue
        if acquire.outcome != UNKNOWN and not acquire.changed_data():
            found[EXECUTED] += 1
            continue
        found[OTHER] += any(op.returned < acquire.invoked for op in evidence)
        if released:
            found[LOST] += len(released) - 1 + (token == final)
            found[STALE] += sum(released[0].returned < op.invoked < math.inf for op in sightings[token])
        elif token != final:
            unknown = [op for op in releases[token] if op.outcome == UNKNOWN]
            if unknown:
                evidence.append(min(unknown, key=lambda op: op.invoked))
            else:
                # Nobody released it. Its holder relied on it at least until it tried to.
                found[LOST] += 1
                evidence += releases[token][:1]
        span = Span.of([acquire, *evidence])
        denied = [op for op in releases[token] if op.outcome == OK and not op.changed_data()]
        found[STALE] += sum(span.first_return < op.invoked and op.returned < span.last_invocation for op in denied)
        spans.append(span)
    found[HELD_TWICE] += count_overlaps(spans)
    return +found


CHECKS: dict[str, Any] = {
    "register": check_register,
    "list": check_list,
    "pair": check_pair,
    "counter": check_counter,
    "lock": check_lock,
}


def check(history: Iterable[Operation], final: dict[str, Any]) -> dict[str, Counter[str]]:
    """The violations of each key that is not linearizable. `final` holds every key's value after the last operation."""
    by_key: dict[str, list[Operation]] = {key: [] for key in final}
    for operation in history:
        by_key[operation.key].append(operation)
    found = {key: CHECKS[key.partition(":")[0]](operations, final[key]) for key, operations in by_key.items()}
    return {key: violations for key, violations in found.items() if violations}
