"""Counts refused and failed requests in a client history, and compares the systems by them.

An error record is ["refused" or "failed", reason, None, invoked, returned, "maybe", server, False]; client.py writes one for
each request that did not get a normal reply.
"""

from collections import Counter

KINDS = ("refused", "failed")
BASELINE = "redis-sentinel"


def count(history):
    """The totals `refused` and `failed`, and the same by reason as `refused_by` and `failed_by`."""
    found = {}
    for kind in KINDS:
        reasons = Counter(record[1] for record in history if record[0] == kind)
        found[kind], found[kind + "_by"] = reasons.total(), dict(reasons)
    return found


def compare(results):
    """Sets `excess_errors` in every result: how many more errors its clients saw than those of Redis Sentinel.

    It is None where nothing is compared: the master has a fault, or one of the two trials is missing or did not finish.
    """
    for (name, system), found in results.items():
        baseline = results.get((name, BASELINE))
        found["excess_errors"] = None
        if system == BASELINE or baseline is None or "error" in baseline or "error" in found or found["master_fault"]:
            continue
        found["excess_errors"] = max(0, sum(found[kind] - baseline[kind] for kind in KINDS))


def describe(found, kind):
    """For example `12 (READONLY 10, MISCONF 2)`."""
    reasons = ", ".join(f"{reason} {number}" for reason, number in Counter(found[kind + "_by"]).most_common())
    return f"{found[kind]} ({reasons})" if reasons else "0"
