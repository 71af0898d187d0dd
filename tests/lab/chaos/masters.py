"""Judges who was master, who acknowledged beside him, and who was told; as checks.py does, from records and samples only.
A sample is (time, sentinel, address, epoch)."""

from tests.lab.chaos.checks import INFINITE, allowance


def reigns(samples):
    """Who was published, and since when: [(time, address)], by the highest epoch that anybody showed."""
    found, highest = [], -1
    for when, _, address, epoch in sorted(samples):
        if epoch >= highest and (not found or found[-1][1] != address):
            if epoch > highest or not found:
                found.append((when, address))
        highest = max(highest, epoch)
    return found


def failover_faults(samples, expected):
    """(failovers too many, failovers too few). `expected`: (since, least, most), each until the next."""
    begun = [when for when, _ in reigns(samples)[1:]]
    needless = missing = 0
    for (since, least, most), (until, _, _) in zip(expected, expected[1:] + [(INFINITE, 0, 0)]):
        count = sum(since <= when < until for when in begun)
        needless, missing = needless + max(0, count - most), missing + max(0, least - count)
    return needless, missing


def shared_epochs(samples):
    """Epochs in which sentinels published more than one master."""
    named = {}
    for _, _, address, epoch in samples:
        named.setdefault(epoch, set()).add(address)
    return sum(len(addresses) > 1 for addresses in named.values())


def old_records(history, samples, faults):
    """Writes asked for after the fault and acknowledged by another server than the new master, after the new
    one's first acknowledgement. What was under way when the fault came is left out, and what was under way at
    that first acknowledgement and came within `late_s` of it: such an answer may have been given before, and only
    have travelled, or waited for a replica's word or for the client's processor."""
    late_s = 0.6
    acked = sorted((r for r in history if r[5] == "ok" and r[0] not in ("read", "unlock")), key=lambda record: record[4])
    terms, proven = reigns(samples), []
    for index in range(1, len(terms)):
        begun, master = terms[index]
        previous = terms[index - 1][0]
        until = terms[index + 1][0] - 1 if index + 1 < len(terms) else INFINITE
        # Before the fault that led to its promotion, the server can have acknowledged only as a restarted old master.
        earliest = max([previous, begun - 3] + [when for when in faults if when < begun])
        first = next((r[4] for r in acked if r[6] == master and r[4] > earliest), None)
        if first is None:
            continue
        fault = max((when for when in faults if when < first), default=begun)
        # From the next fault on another reign may have begun that no sample shows yet.
        until = min([until] + [when for when in faults if when > first])
        proven += [r for r in acked if r[6] != master and fault < r[3] and r[4] < until and (r[3] > first or r[4] > first + late_s)]
    return proven


def earliest_reply(record: list) -> float:
    """When the write itself may have been acknowledged. Its record includes up to 0.6 s of a WAIT that confirmed nothing."""
    if record[0] in ("set", "stubborn") or record[7]:
        return record[4]
    return max(record[3], record[4] - 0.6)


def astray(records, history, loose, behind_s=1.25):
    """Of these acknowledgements, which are lost or were an old master's, those that came when none may. In the times
    of `loose` they may: a master is cut off and has not noticed yet, or is back and not demoted yet. What was
    acknowledged up to `behind_s` before one of them may not have reached a replica, nor, with a sync each second, the disk."""
    allowed = allowance(history, loose)
    behind = lambda when: any(since - behind_s <= when <= since for since, _ in loose)
    # One that is both lost and an old master's counts once.
    once = {(earliest_reply(record), record[4], record[6]) for record in records}
    return sum(not behind(when) and not allowed(when, server) and not allowed(earliest, server) for earliest, when, server in once)


def outage_s(history, side, begin, end):
    """The longest time without an acknowledged write among one machine's clients."""
    times = sorted(r[4] for r in history if r[5] == "ok" and r[0] in ("set", "setw") and (":%s:" % side) in r[1])
    times = [begin] + [when for when in times if begin < when < end] + [end]
    return max(after - before for before, after in zip(times, times[1:]))


def told_twice(events):
    """Switches of the master that one sentinel told twice running. Not where others told of another switch between the two:
    it was dead meanwhile, and the master went back and forth."""
    switches = [(sentinel, payload) for _, sentinel, channel, payload in events if channel == "+switch-master"]
    last, twice = {}, 0
    for place, (sentinel, payload) in enumerate(switches):
        twice += sentinel in last and all(between == payload for _, between in switches[last[sentinel]:place])
        last[sentinel] = place
    return twice


def unheard(events, samples):
    """Masters that were published after another and that no subscriber was told, in that order."""
    told = [payload.split()[-2:] for _, _, channel, payload in sorted(events) if channel == "+switch-master"]
    place, missed = 0, 0
    for _, address in reigns(samples)[1:]:
        try:
            place = told.index(address.rsplit(":", 1), place) + 1
        except ValueError:
            missed += 1
    return missed


def webhook_faults(events, received, samples=()):
    """Ids that came with two bodies, and switches that sentinels published or told and no webhook heard."""
    bodies, faults = {}, 0
    for identity, body in received:
        faults += bodies.setdefault(identity, body) != body
    told = {payload for _, _, channel, payload in events if channel == "+switch-master"}
    switches = max(len(told), len(reigns(samples)) - 1)
    return faults + max(0, switches - sum('"+switch-master"' in body for body in bodies.values()))
