"""What a run found, in words: a line a trial for the terminal, and the tables of the whole run."""

import csv

from tests.lab.chaos import errors
from tests.lab.chaos.promises import EXCUSED, broken

LINE = ("acked", "lost", "waited", "lost_waited", "old_acks", "astray", "registers_broken", "registers_unkept", "locks_overlap",
        "fences_reused", "lists", "failovers", "false_failovers", "missing_failovers", "wiped", "epochs_shared", "told_twice", "unheard",
        "webhooks")
HEAD = ("scenario", "system", "acknowledged", "lost", "with WAIT", "of those lost", "by an old master", "registers broken (confirmed)",
        "locks held twice", "failovers (false)", "wiped", "outage", "converged (allowed)", "broken promises")
CSV_HEAD = HEAD + ("master fault", "refused", "failed", "more errors than Redis Sentinel")
# A trial with any of these is shown on the page, even if the pass criteria allow it.
FAILURES = ("error", "lost", "old_acks", "registers_broken", "locks_overlap", "fences_reused", "false_failovers", "missing_failovers", "wiped")


# Over all scenarios: (measure, how it adds up, the figure).
MEASURES = (
    ("acknowledged writes lost", sum, "lost"),
    ("of those, confirmed by WAIT", sum, "lost_waited"),
    ("acknowledged by an old master", sum, "old_acks"),
    ("registers not linearizable", sum, "registers_broken"),
    ("also in what a replica had confirmed", sum, "registers_unkept"),
    ("locks held twice", sum, "locks_overlap"),
    ("fencing numbers that did not grow", sum, "fences_reused"),
    ("needless failovers", sum, "false_failovers"),
    ("failovers that did not come", sum, "missing_failovers"),
    ("data sets wiped", sum, "wiped"),
    ("refused requests", sum, "refused"),
    ("failed requests", sum, "failed"),
    ("without a write, all scenarios together", sum, "outage_s"),
    ("slowest convergence", max, "converged_s"),
)


def seconds(value):
    return "never" if value is None else "%.1f s" % value


def complete(found):
    return "error" in found or set(LINE) | {"settled_s", "master_fault", "pace_ms", "refused_by", "failed_by"} <= set(found)


def line(system, kind, name, found):
    """`kind`: (our sentinels, our data servers)."""
    if "error" in found:
        return "%-24s %-15s %s" % (name, system, found["error"])
    figures = " ".join("%s=%d" % (key, found[key]) for key in LINE)
    figures += "".join(" %s=%s" % (key, errors.describe(found, key)) for key in errors.KINDS)
    kept = broken(*kind, name, found)
    return "%-24s %-15s %s outage=%s converged=%s%s" % (
        name, system, figures, seconds(found["outage_s"]), seconds(found["converged_s"]), " BROKEN: " + ", ".join(kept) if kept else "")


def row(system, kind, name, found):
    if "error" in found:
        return [name, system, found["error"].replace("|", "/").replace("\n", " ")] + [""] * (len(HEAD) - 3)
    cells = [name, system] + [found[key] for key in ("acked", "lost", "waited", "lost_waited", "old_acks")]
    cells += ["%d (%d) of %d" % (found["registers_broken"], found["registers_unkept"], found["registers"]), found["locks_overlap"]]
    cells += ["%d (%d)" % (found["failovers"], found["false_failovers"]), "yes" if found["wiped"] else "no", seconds(found["outage_s"])]
    # Nobody promised anything for Redis Sentinel.
    cells += [seconds(found["converged_s"]) + (" (%g)" % found["settled_s"] if kind[0] else "")]
    cells += [(", ".join(broken(*kind, name, found)) or "none") if kind[0] else ""]
    return [str(cell) for cell in cells]


def summary(results, names, systems):
    """One column a system, over the scenarios that all of them went through; without those in which what was confirmed
    may be lost by anybody, for their figures would hide all others."""
    common = [name for name in names if all("error" not in results.get((name, system), {"error": ""}) for system in systems)]
    apart = "".join(", without " + name for name in common if name in EXCUSED)
    common = [name for name in common if name not in EXCUSED]
    text = "| over %d scenarios%s | %s |\n|---|%s\n" % (len(common), apart, " | ".join(systems), "--:|" * len(systems))
    for told, add, key in MEASURES if common else ():
        figures = [[results[name, system][key] for name in common] for system in systems]
        totals = [None if None in some else add(some) for some in figures]
        text += "| %s | %s |\n" % (told, " | ".join(seconds(total) if key.endswith("_s") else str(total) for total in totals))
    return text


def client_errors(results, names, systems):
    """Refused and failed requests, one row per scenario, with the result of `errors.compare`."""
    head = ["scenario", "master fault"] + ["%s: %s" % (system, kind) for system in systems for kind in errors.KINDS]
    text = "| %s | more errors than Redis Sentinel |\n|---|---|%s---|\n" % (" | ".join(head), "--:|" * (len(head) - 2))
    for name in names:
        finished = {system: results[name, system] for system in systems if "error" not in results.get((name, system), {"error": ""})}
        if not finished:
            continue
        cells = [name, "yes" if any(found["master_fault"] for found in finished.values()) else "no"]
        cells += [errors.describe(finished[system], kind) if system in finished else "" for system in systems for kind in errors.KINDS]
        compared = {system: found["excess_errors"] for system, found in finished.items() if found["excess_errors"] is not None}
        worse = ", ".join("%s +%d" % pair for pair in compared.items() if pair[1])
        text += "| %s |\n" % " | ".join(cells + [(worse or "no") if compared else "not compared"])
    return text


def trials(results, names, systems):
    """The arguments of `row` for each trial. `systems`: name -> kind."""
    return [(system, systems[system], name, results[name, system]) for name in names for system in systems if (name, system) in results]


def failures(results, names, systems):
    text = "| %s |\n|---|---|%s--:|---|\n" % (" | ".join(HEAD), "--:|" * 8 + "---|--:|")
    for system, kind, name, found in trials(results, names, systems):
        if any(found.get(key) for key in FAILURES) or found["converged_s"] is None or broken(*kind, name, found):
            text += "| %s |\n" % " | ".join(row(system, kind, name, found))
    return text


def write_trials(path, results, names, systems):
    with open(path, "w", newline="") as file:
        writer = csv.DictWriter(file, CSV_HEAD, lineterminator="\n")
        writer.writeheader()
        for system, kind, name, found in trials(results, names, systems):
            cells = row(system, kind, name, found)
            if "error" not in found:
                cells += ["yes" if found["master_fault"] else "no", errors.describe(found, "refused"), errors.describe(found, "failed")]
                cells += [found["excess_errors"]]
            writer.writerow(dict(zip(CSV_HEAD, cells)))
