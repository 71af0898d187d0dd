"""Which figures of a trial break a promise, by system: bundled servers, stock ones under our sentinels, Redis Sentinel."""

# What must be nothing with our sentinels, whoever the data servers are. `astray` holds the bounds of stock masters.
ALWAYS = ("astray", "lost_waited", "false_failovers", "missing_failovers", "wiped", "epochs_shared", "locks_overlap", "fences_reused",
          "lists", "told_twice", "unheard", "webhooks")
# A stock master cannot be leased: it may acknowledge for a while beside its successor, and be read.
BUNDLED = ("old_acks", "registers_unkept")
# Neither a planned switchover (docs/failover.md#planned-switchover) nor a disk that is synced for each write loses anything, WAIT or not.
ALSO = {"switchover": ("lost",), "power-cut-always": ("lost",)}
# When power fails everywhere, `appendfsync everysec` gives the last second away, whoever had confirmed it. That it is
# only the last one is in `astray`.
EXCUSED = {"power-cut": ("lost_waited", "registers_unkept", "fences_reused")}
# A stock replica may take over the nothing of an emptied master before the sentinels stop it, and confirm what is
# written to it then. Those writes still have to fall into the time that `astray` allows.
STOCK_EXCUSED = {"restart-empty": ("lost_waited",)}


def broken(ours, bundled, name, found):
    """The names of what was promised for that scenario and not kept. Redis Sentinel promised us nothing."""
    if not ours:
        return []
    if "error" in found:
        return ["error"]
    excused = EXCUSED.get(name, ()) + (() if bundled else STOCK_EXCUSED.get(name, ()))
    promised = ALWAYS + (BUNDLED if bundled else ()) + ALSO.get(name, ())
    names = [key for key in promised if found[key] and key not in excused]
    if found.get("excess_errors"):
        names.append("excess_errors")
    late = found["converged_s"] is None or found["converged_s"] > found["settled_s"]
    return names + (["converged"] if late else [])
