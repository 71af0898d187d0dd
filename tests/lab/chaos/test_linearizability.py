"""Tests of linearizability.py: histories with planted violations, and a comparison with an exhaustive search."""

import math
import random
import unittest
from collections import Counter
from typing import Any

from tests.lab.chaos.linearizability import (
    EXECUTED,
    HELD_TWICE,
    LOST,
    OK,
    OTHER,
    REFUSED,
    STALE,
    UNKNOWN,
    Operation,
    check,
)


def op(kind: str, argument: str | None, result: Any, invoked: float, returned: float, outcome: str = OK) -> Operation:
    return Operation("", kind, argument, result, invoked, returned, outcome)


def violations(key: str, final: Any, *history: Operation) -> dict[str, int]:
    for operation in history:
        operation.key = key
    return dict(check(history, {key: final}).get(key, {}))


class Registers(unittest.TestCase):
    def test_concurrent_read_may_see_either_value(self) -> None:
        for seen in "ab":
            history = op("set", "a", "OK", 0, 1), op("set", "b", "OK", 2, 5), op("get", None, seen, 3, 4)
            self.assertEqual(violations("register", "b", *history), {})

    def test_stale_read(self) -> None:
        history = op("set", "a", "OK", 0, 1), op("set", "b", "OK", 2, 3), op("get", None, "a", 4, 5)
        self.assertEqual(violations("register", "b", *history), {STALE: 1})

    def test_lost_write(self) -> None:
        self.assertEqual(violations("register", None, op("set", "a", "OK", 0, 1)), {LOST: 1})

    def test_unknown_write_may_take_effect_late_or_never(self) -> None:
        for final in "ab":
            self.assertEqual(violations("register", final, op("set", "a", None, 0, 1, UNKNOWN), op("set", "b", "OK", 2, 3)), {})

    def test_unknown_write_that_was_read_must_stay(self) -> None:
        history = op("set", "a", None, 0, 1, UNKNOWN), op("get", None, "a", 2, 3), op("get", None, None, 4, 5)
        self.assertEqual(violations("register", "a", *history), {STALE: 1})

    def test_refused_write_must_have_no_effect(self) -> None:
        self.assertEqual(violations("register", "a", op("set", "a", "NOREPLICAS", 0, 1, REFUSED)), {EXECUTED: 1})


class Lists(unittest.TestCase):
    def test_lost_write(self) -> None:
        self.assertEqual(violations("list", ["b"], op("push", "a", 1, 0, 1), op("push", "b", 1, 2, 3)), {LOST: 1})

    def test_read_of_a_write_that_is_lost_later(self) -> None:
        history = op("push", "a", None, 0, 1, UNKNOWN), op("last", None, "a", 2, 3)
        self.assertEqual(violations("list", [], *history), {STALE: 1})
        self.assertEqual(violations("list", ["a"], *history), {})

    def test_write_applied_twice(self) -> None:
        self.assertEqual(violations("list", ["a", "a"], op("push", "a", None, 0, 1, UNKNOWN)), {OTHER: 1})

    def test_pipelined_read_must_see_the_write_before_it(self) -> None:
        history = op("push", "a", 1, 0, 1), op("length", None, 0, 0, 1)
        self.assertEqual(violations("list", ["a"], *history), {})
        for operation in history:
            operation.connection = "c1"
        self.assertEqual(violations("list", ["a"], *history), {STALE: 1})

    def test_transaction_must_be_atomic(self) -> None:
        push = op("push", "a", None, 0, 3, UNKNOWN)
        self.assertEqual(violations("pair", [["a"], ["a"]], push, op("length", None, [1, 1], 1, 2)), {})
        self.assertEqual(violations("pair", [["a"], ["a"]], push, op("length", None, [1, 0], 1, 2)), {OTHER: 1})
        self.assertEqual(violations("pair", [["a"], []], push), {OTHER: 1})


class Counters(unittest.TestCase):
    def test_count_returned_twice(self) -> None:
        self.assertEqual(violations("counter", "1", op("incr", None, 1, 0, 1), op("incr", None, 1, 2, 3)), {LOST: 1})

    def test_only_an_unknown_increment_explains_a_gap(self) -> None:
        second = op("incr", None, 2, 2, 3)
        self.assertEqual(violations("counter", "2", op("incr", None, None, 0, 1, UNKNOWN), second), {})
        self.assertEqual(violations("counter", "2", op("incr", None, "MISCONF", 0, 1, REFUSED), second), {EXECUTED: 1})
        self.assertEqual(violations("counter", "2", second, op("incr", None, None, 4, 5, UNKNOWN)), {OTHER: 1})


class Locks(unittest.TestCase):
    def test_handover(self) -> None:
        first = op("acquire", "a", None, 0, 1), op("acquire", "b", "a", 2, 3), op("release", "a", None, 4, 5, UNKNOWN)
        self.assertEqual(violations("lock", "c", *first, op("acquire", "c", None, 6, 7)), {})

    def test_held_twice(self) -> None:
        history = op("acquire", "a", None, 0, 1), op("acquire", "b", None, 2, 3), op("release", "a", 1, 4, 5)
        self.assertEqual(violations("lock", "b", *history), {HELD_TWICE: 1})

    def test_lock_lost_in_a_failover(self) -> None:
        history = op("acquire", "a", None, 0, 1), op("acquire", "b", None, 2, 3), op("release", "a", 0, 4, 5)
        self.assertEqual(violations("lock", "b", *history), {LOST: 1, HELD_TWICE: 1})

    def test_released_lock_returns(self) -> None:
        self.assertEqual(violations("lock", "a", op("acquire", "a", None, 0, 1), op("release", "a", 1, 2, 3)), {LOST: 1})


def execute(state: Any, operation: Operation) -> tuple[Any, Any]:
    """The sequential specification: the next state and the reply."""
    match operation.kind:
        case "set":
            return operation.argument, "OK"
        case "push":
            return [*state, operation.argument], len(state) + 1
        case "length":
            return state, len(state)
        case "last":
            return state, state[-1] if state else None
        case "incr":
            return (state or 0) + 1, (state or 0) + 1
        case "acquire":
            return state or operation.argument, state
        case "release":
            return (None, 1) if state == operation.argument else (state, 0)
    return state, state


def search(state: Any, pending: list[Operation], final: Any) -> bool:
    if state == final and all(operation.outcome != OK for operation in pending):
        return True
    limit = min((operation.deadline() for operation in pending), default=math.inf)
    for operation in pending:
        if operation.outcome == REFUSED or operation.invoked > limit:
            continue
        after, reply = execute(state, operation)
        others = [other for other in pending if other is not operation]
        if (operation.outcome == UNKNOWN or reply == operation.result) and search(after, others, final):
            return True
    return False


KINDS = {"register": ["set", "get"], "list": ["push", "length", "last"], "counter": ["incr", "get"], "lock": ["acquire", "release"]}


def random_history(rng: random.Random, key: str, initial: Any) -> tuple[list[Operation], Any]:
    """A history of a server that sometimes returns to an earlier state, or executes what it refuses."""
    states, history, tokens = [initial], [], ["0"]
    for step in range(6):
        kind = rng.choice(KINDS[key])
        argument = rng.choice(tokens[-2:]) if kind == "release" else str(step)
        tokens += [argument] * (kind == "acquire")
        outcome = rng.choice([OK, OK, OK, OK, UNKNOWN, REFUSED])
        operation = op(kind, argument, None, step - rng.uniform(0, 2), step + rng.uniform(0, 2), outcome)
        state, reply = execute(rng.choice(states) if rng.random() < 0.25 else states[-1], operation)
        operation.result = reply if outcome == OK else None
        if rng.random() < {OK: 1, UNKNOWN: 0.5, REFUSED: 0.1}[outcome]:
            states.append(state)
        history.append(operation)
    return history, states[-1]


class AgainstExhaustiveSearch(unittest.TestCase):
    def test_verdicts_agree(self) -> None:
        rng = random.Random(1)
        for key in KINDS:
            initial: Any = [] if key == "list" else None
            verdicts: Counter[bool] = Counter()
            for _ in range(2000):
                history, final = random_history(rng, key, initial)
                expected = search(initial, history, final)
                self.assertEqual(not violations(key, final, *history), expected, (history, final))
                verdicts[expected] += 1
            self.assertGreater(min(verdicts[True], verdicts[False]), 200, key)


if __name__ == "__main__":
    unittest.main()
