"""Turns the history of a durability trial into figures and failed criteria, and many trials into tables."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from tests.lab.chaos.linearizability import (
    OK,
    REFUSED,
    UNKNOWN,
    VIOLATIONS,
    Operation,
    check,
)
from tests.lab.chaos.sync_fleet import Observations

Figures = dict[str, Any]


class Trial(NamedTuple):
    scenario: str
    durability: str
    when_degraded: str

    def configuration(self) -> str:
        return self.durability + (", continue" if self.when_degraded == "continue" else "")

    def is_outside_guarantee(self) -> bool:
        """`sync` does not wait for any disk. `async` is judged like the others, to show that the check can fail."""
        return self.durability == "sync" and self.scenario.startswith("power-cut")


def count_writes(history: Sequence[Operation], since: float, until: float) -> int:
    return sum(op.changed_data() and since < op.invoked and op.returned < until for op in history)


def measure(history: Sequence[Operation], final: dict[str, Any]) -> Figures:
    broken = check(history, final)
    violations = sum(broken.values(), Counter())
    outcomes = Counter(op.outcome for op in history)
    return {
        **{outcome: outcomes[outcome] for outcome in (OK, REFUSED, UNKNOWN)},
        **{violation: violations[violation] for violation in VIOLATIONS},
        "writes": sum(op.changed_data() for op in history),
        "locks": sum(op.kind == "acquire" and op.changed_data() for op in history),
        "errors": dict(Counter(op.result for op in history if op.outcome == REFUSED)),
        "broken_keys": sorted(broken),
    }


def availability_failures(trial: Trial, history: Sequence[Operation], observed: Observations) -> list[str]:
    failures = [] if all(count_writes(history, *period) for period in observed.writable) else ["no write with one replica"]
    for period in observed.without_replicas:
        must_refuse = trial.durability != "async" and trial.when_degraded == "refuse"
        writes = count_writes(history, *period)
        if must_refuse and writes:
            failures.append(f"{writes} writes acknowledged without a replica")
        if not must_refuse and not writes:
            failures.append("no write while degraded")
    return failures


def line(trial: Trial, figures: Figures) -> str:
    name = f"{trial.scenario} ({trial.configuration()})"
    if "skipped" in figures:
        return f"{name}: {'FAILED' if figures['failures'] else 'skipped'}, {figures['skipped']}"
    keys = (OK, REFUSED, UNKNOWN, "writes", "failovers", "extra_failovers", *VIOLATIONS, "torn_files", "interrupted_rewrites")
    counts = ", ".join(f"{key} {figures[key]}" for key in keys if figures.get(key))
    return f"{name}: {counts}: " + ("FAILED: " + "; ".join(figures["failures"]) if figures["failures"] else "passed")


def markdown(rows: Sequence[Sequence[object]], text_columns: int) -> str:
    rule = "|---" * text_columns + "|--:" * (len(rows[0]) - text_columns) + "|\n"
    lines = ["| " + " | ".join(f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in row) + " |\n" for row in rows]
    return lines[0] + rule + "".join(lines[1:])


VIOLATION_TITLES = dict(zip(VIOLATIONS, ("lost writes", "stale reads", "locks held twice", "refused but executed", "other violations"),
                            strict=True))
TITLES = {
    "failovers": "failovers",
    "extra_failovers": "of those, unnecessary",
    "power_cuts": "power cuts in the additional scenarios",
    "torn_files": "files cut at a random byte",
    OK: "operations answered",
    "writes": "of those, writes",
    REFUSED: "operations refused",
    UNKNOWN: "unknown outcomes",
    **VIOLATION_TITLES,
}


def tables(results: dict[Trial, Figures]) -> str:
    """Totals of each configuration, and one row for each trial that is outside the guarantee or failed."""
    finished = {trial: figures for trial, figures in sorted(results.items()) if "skipped" not in figures}
    columns: dict[str, list[Figures]] = {}
    apart: list[list[object]] = [["scenario", "mode", "verdict", *VIOLATION_TITLES.values()]]
    for trial, figures in finished.items():
        is_outside = trial.is_outside_guarantee()
        if not is_outside:
            columns.setdefault(trial.configuration(), []).append(figures)
        if is_outside or figures["failures"]:
            verdict = "; ".join(figures["failures"]) or "outside the guarantee"
            apart.append([f"`{trial.scenario}`", trial.configuration(), verdict, *(figures.get(key, "") for key in VIOLATIONS)])
    names = sorted(columns, key=lambda name: (name == "async", name))
    totals: list[list[object]] = [["", *names], ["trials", *(len(columns[name]) for name in names)]]
    totals += [[title, *(sum(figures.get(key, 0) for figures in columns[name]) for name in names)] for key, title in TITLES.items()]
    totals.append(["failed trials", *(sum(bool(figures["failures"]) for figures in columns[name]) for name in names)])
    return markdown(totals, 1) + "\n" + markdown(apart, 3)
