"""Judges histories, and sees nothing but histories: no server, no log, no clock. See client.py for a record."""

import bisect

WRITES = ("set", "setw", "stubborn")
INFINITE = float("inf")


def lost_records(history, final):
    """Acknowledged keys and elements that the last master does not hold; `final`: what it holds."""
    lists = {key: set(items) for key, items in final["lists"].items()}
    acked = [record for record in history if record[5] == "ok"]
    return [r for r in acked if (r[0] in WRITES and r[1] not in final["keys"]) or (r[0] == "push" and str(r[2]) not in lists.get(r[1], ()))]


def losses(history, final):
    """(acknowledged, lost, acknowledged with WAIT, of those lost)."""
    acked = [record for record in history if record[0] in WRITES + ("push",) and record[5] == "ok"]
    lost = lost_records(history, final)
    waited = [record for record in acked if record[7]]
    counted = [record for record in history if record[0] == "incr" and record[7]]
    # A counter that is below what a replica confirmed has lost so many.
    behind = {}
    for record in counted:
        behind[record[1]] = max(behind.get(record[1], 0), record[2] - int(final["counters"].get(record[1]) or 0))
    acked += [record for record in history if record[0] == "incr" and record[5] == "ok"]
    return len(acked), len(lost), len(waited) + len(counted), sum(record[7] for record in lost) + sum(behind.values())


def list_faults(history, final):
    """Acknowledged elements that stand twice, or before one that the same client appended earlier."""
    acked = {(record[1], str(record[2])) for record in history if record[0] == "push" and record[5] == "ok"}
    faults = 0
    for key, items in final["lists"].items():
        numbers = [int(item) for item in items if (key, item) in acked]
        faults += sum(1 for before, after in zip(numbers, numbers[1:]) if after <= before)
    return faults


def linearizable(records):
    """Whether one register's history is linearizable. Every value is written once, so reads name their write
    and the question needs no search (Gibbons and Korach, 1997): the operations of one value form a zone;
    no two forward zones may overlap, and no backward zone may lie inside a forward one."""
    read = {record[2] for record in records if record[0] == "read" and record[5] == "ok"}
    zones = {"": [-INFINITE, -INFINITE]}
    begun, over = {"": -INFINITE}, {}
    for kind, _, value, invoked, returned, outcome, _, _ in records:
        if kind == "write":
            if outcome != "ok":
                if value not in read:
                    continue
                returned = INFINITE
            begun[value] = invoked
        elif outcome != "ok":
            continue
        else:
            over[value] = min(over.get(value, INFINITE), returned)
        zone = zones.setdefault(value, [INFINITE, -INFINITE])
        zone[0], zone[1] = min(zone[0], returned), max(zone[1], invoked)
    for value, returned in over.items():
        # Read out of nothing, or before it was written.
        if value not in begun or returned < begun[value]:
            return False
    forward = sorted((first, last) for first, last in zones.values() if first < last)
    for (_, end), (start, _) in zip(forward, forward[1:]):
        if start < end:
            return False
    starts = [start for start, _ in forward]
    for finish, start in zones.values():
        if finish >= start:
            place = bisect.bisect_left(starts, start) - 1
            if place >= 0 and finish < forward[place][1]:
                return False
    return True


def allowance(history, loose):
    """Whether a server's answer fell into one of the times that `loose` holds, as (since, seconds). They count from
    its first answer after that moment, for a process needs time to start."""
    answers = {}
    for record in history:
        if record[5] == "ok":
            answers.setdefault(record[6], []).append(record[4])
    for times in answers.values():
        times.sort()

    def allowed(when, server):
        for since, seconds in loose:
            times = answers.get(server, ())
            later = bisect.bisect_right(times, since)
            first = times[later] if later < len(times) else since
            if first <= when <= first + seconds:
                return True
        return False

    return allowed


def registers(history, emptied=()):
    """(registers, of those not linearizable, of those not even when only writes that a replica confirmed, and
    reads of them, are looked at). A linearizable history stays so without a write and all that read it.
    `emptied`: (server, since, seconds) in which one that lost everything may still show that to whoever asks."""
    allowed = {server: allowance(history, [span[1:] for span in emptied if span[0] == server]) for server, _, _ in emptied}
    by_key, confirmed = {}, {""}
    for record in history:
        if record[0] in ("read", "write"):
            by_key.setdefault(record[1], []).append(record)
        if record[0] == "write" and record[5] == "ok" and record[7]:
            confirmed.add(record[2])
    excused = lambda record: record[0] == "read" and record[6] in allowed and allowed[record[6]](record[4], record[6])
    sure = [[record for record in records if record[2] in confirmed and not excused(record)] for records in by_key.values()]
    return len(by_key), sum(not linearizable(records) for records in by_key.values()), sum(not linearizable(records) for records in sure)


def lock_overlaps(history, ttl_s=3.0, forward=()):
    """How often somebody took the lock, by a replica's word, while another held it and its time had not run out.
    `forward`: when the master's wall clock was set forward by more than that time. A time to live is one of the wall
    clock, with Redis as with us, so every lock that was asked for before ended at that moment."""
    released = {record[2]: record[3] for record in history if record[0] == "unlock"}
    held = []
    for _, _, token, invoked, returned, _, _, waited in (r for r in history if r[0] == "lock" and r[7]):
        # Surely its own from the answer until it began to give it back, or until the time counted from before asking.
        ended = min((when for when in forward if when >= invoked), default=INFINITE)
        held.append((returned, min(released.get(token, INFINITE), invoked + ttl_s, ended)))
    held = sorted(span for span in held if span[0] < span[1])
    return sum(1 for (_, end), (start, _) in zip(held, held[1:]) if start < end)


def fences_reused(history):
    """Numbers that the holder of a lock was given, by a replica's word, and that are not above those that somebody had
    been given before it asked: what they fence would take the older holder for the newer."""
    given = [record for record in history if record[0] == "fence" and record[7]]
    answered, place, highest, faults = sorted(given, key=lambda record: record[4]), 0, 0, 0
    for record in sorted(given, key=lambda record: record[3]):
        while answered[place][4] < record[3]:
            highest = max(highest, answered[place][2])
            place += 1
        faults += record[2] <= highest
    return faults
