"""All that is judged of a fleet's clients and watcher; checks.py says how."""

from tests.lab.chaos import checks
from tests.lab.chaos import errors
from tests.lab.chaos import masters


def judge(world, history, final, end, expected):
    """`expected`: (since, least, most) failovers that were right, one a fault or one for all of them."""
    fleet, watcher = world.fleet, world.watcher
    acked, lost, waited, lost_waited = checks.losses(history, final)
    before = [r for r in history if r[0] in ("set", "setw") and r[5] == "ok" and r[4] < world.faults[0]]
    needless, missing = masters.failover_faults(watcher.samples, expected)
    # What an emptied server may show is a bound of bundled ones; with stock ones the figure says how it is.
    keys, unsound, surely = checks.registers(history, world.emptied if fleet.bundled else ())
    old = masters.old_records(history, watcher.samples, world.faults)
    return errors.count(history) | {
        "acked": acked, "lost": lost, "waited": waited, "lost_waited": lost_waited,
        "old_acks": len(old), "astray": masters.astray(old + checks.lost_records(history, final), history, world.loose),
        "registers": keys, "registers_broken": unsound, "registers_unkept": surely,
        "locks_overlap": checks.lock_overlaps(history, forward=world.forward), "fences_reused": checks.fences_reused(history),
        "lists": checks.list_faults(history, final),
        "failovers": max(0, len(masters.reigns(watcher.samples)) - 1), "false_failovers": needless, "missing_failovers": missing,
        # More than half of what was there before the fault is gone.
        "wiped": int(len(before) > 20 and sum(r[1] not in final["keys"] for r in before) > len(before) / 2),
        "epochs_shared": masters.shared_epochs(watcher.samples), "told_twice": masters.told_twice(watcher.events),
        "unheard": masters.unheard(watcher.events, watcher.samples),
        "webhooks": masters.webhook_faults(watcher.events, watcher.received, watcher.samples) if fleet.vedette else 0,
        "outage_s": masters.outage_s(history, "c1", world.faults[0], end),
    }
