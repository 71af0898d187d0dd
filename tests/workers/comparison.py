"""Decides whether a count under Vedette is higher than under Redis Sentinel, when both depend on races."""

import collections
import math

JUDGED = ("exits", "hangs", "lost", "repeated")
# Low, because a run makes dozens of comparisons.
SIGNIFICANCE = 0.005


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


def is_worse(measure: str, ours: list[int], baseline: list[int]) -> bool:
    """The lists hold the count of each event."""
    # The test alone would accept an exit in each of 6 events out of 20.
    if measure == "exits" and any(ours) and not any(baseline):
        return True
    return chance(ours, baseline) < SIGNIFICANCE
