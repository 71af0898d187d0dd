"""Decides whether a count under Vedette is higher than under Redis Sentinel, when both depend on races, and which counts must be zero."""

import collections
import enum
import math
from statistics import mean
from typing import NamedTuple

EXITS = ("exits", "idle exits")
JUDGED = (*EXITS, "hangs", "lost", "repeated")
# Low, because a run makes dozens of comparisons.
SIGNIFICANCE = 0.005
# In 20 rounds, a count of 3.2 per event against 1.6 fails 6 runs of 10, and is below this level in 9 of 10.
UNDECIDED_BELOW = 0.05
# Their busy workers exit if the connection breaks at certain steps of a job, also under Redis Sentinel.
EXIT_DURING_JOB = ("celery", "rq")
# In these events, no client is cut off or gets an error reply.
PLANNED_EVENTS = ("switchover", "proxy-restart", "proxy-restart-systemd")


class Verdict(enum.Enum):
    FAILED = "FAILED"
    ALLOWED = "allowed"
    UNDECIDED = "undecided"
    CHANCE = "within chance"


class Cell(NamedTuple):
    library: str
    event: str
    deployment: str
    measure: str


class Allowance(NamedTuple):
    """A count that is higher than under Redis Sentinel because of a guarantee."""

    deployment: str
    library: str
    event: str
    measures: tuple[str, ...]
    # The highest average of each measure.
    per_event: float
    reason: str

    def covers(self, cell: Cell) -> bool:
        return (cell.deployment, cell.library, cell.event) == (self.deployment, self.library, self.event) and cell.measure in self.measures


# All follow from P3: an old master stops acknowledging writes. Under Redis Sentinel it goes on, and those jobs are lost.
ALLOWANCES = (
    Allowance(
        "bundled",
        "rq",
        "split-brain",
        ("exits", "hangs"),
        1,
        "a master without a lease cannot answer the write that ends a job, and RQ quits on any error or close during a job",
    ),
    # With the same min-replicas-to-write under Redis Sentinel, each worker exits in every event. The bound is a third of that.
    *(
        Allowance("stock", library, event, (measure,), workers / 3, "a master without replicas answers NOREPLICAS, on which Celery exits")
        for library, measure, workers in (
            ("celery", "exits", 2),
            ("celery", "idle exits", 1),
            ("celery-5.5", "exits", 1),
            ("celery-5.5", "idle exits", 1),
        )
        for event in ("partition", "split-brain")
    ),
    Allowance(
        "stock",
        "socket.io",
        "partition",
        ("lost",),
        35,
        "the old master is demoted as soon as it is reachable, so a publisher resends its 40 messages while the subscriber reconnects",
    ),
    # This one follows from --wait. Under Redis Sentinel the publisher exits after 10 s, so its later messages are not counted.
    Allowance(
        "relay",
        "socket.io",
        "outage",
        ("lost",),
        200,
        "ioredis sends PUBLISH as soon as TCP connects, and does not resend it if the connection closes before it is ready",
    ),
)


def must_be_zero(cell: Cell) -> bool:
    """Whether no race can raise this count of a library with default settings, so that it can be judged without Redis Sentinel's."""
    if cell.event not in PLANNED_EVENTS:
        return False
    if cell.measure == "exits":
        return cell.library not in EXIT_DURING_JOB
    # The other libraries can lose a job together with the reply that delivers it.
    return cell.measure in ("idle exits", "hangs") or (cell.library, cell.measure) == ("bullmq", "lost")


def chance(ours: list[int], baseline: list[int]) -> float:
    """The probability that as many events, drawn from those of both sides, sum to at least our total: an exact permutation test.

    The unit is the event and not the job, because one event loses many jobs at once.
    """
    # For each number of events, how many selections have each sum.
    selections = [collections.Counter({0: 1}), *(collections.Counter() for _ in ours)]
    for count in ours + baseline:
        for size in range(len(ours), 0, -1):
            for total, ways in selections[size - 1].items():
                selections[size][total + count] += ways
    at_least = sum(ways for total, ways in selections[-1].items() if total >= sum(ours))
    return at_least / math.comb(len(ours) + len(baseline), len(ours))


def judge(cell: Cell, ours: list[int], baseline: list[int]) -> tuple[Verdict, str]:
    """The lists hold the count of each event. Also returns the reason."""
    probability = chance(ours, baseline)
    reason = f"chance {probability:.3f}"
    # The test alone would accept an exit in each of 6 events out of 20.
    has_new_exit = cell.measure in EXITS and any(ours) and not any(baseline)
    may_be_race = cell.measure == "exits" and cell.library in EXIT_DURING_JOB
    if probability >= SIGNIFICANCE and (may_be_race or not has_new_exit):
        return (Verdict.UNDECIDED if has_new_exit or probability < UNDECIDED_BELOW else Verdict.CHANCE), reason
    for allowance in ALLOWANCES:
        if allowance.covers(cell) and mean(ours) <= allowance.per_event:
            return Verdict.ALLOWED, f"up to {allowance.per_event} per event, because {allowance.reason}"
    return Verdict.FAILED, reason
