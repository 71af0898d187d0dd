"""Checks that the status and the forecast are true of a fleet with a hidden flaw.

Each case breaks one link, login, permission, certificate, disk or setting of a follower or a replica, while the open
connections keep working. It reads every sentinel, and then causes the loss that puts the broken path to use. It fails as

  hidden      if a sentinel was healthy or forecast survival, and then a new client cannot write or a confirmed write is gone;
  unnamed     if the flaw matters, and after 30 s some sentinel has no problem that names the broken machine and
              whose remedy asks for the repair;
  unrepaired  if that problem outlasts the repair by 30 s.

Needs network namespaces, openssl and a C compiler. KEEP=1 keeps the logs of the cases that fail.
"""

import itertools
import json
import re
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from tests.lab.cases import (
    Result,
    in_lab,
    lab_option_parser,
    prepare_labs,
    run_cases,
    select,
)
from tests.lab.chaos.flaw_table import CONTROL, FLAWS, Flaw, Loss, machines
from tests.lab.chaos.zoned_fleet import ZonedFleet
from tests.lab.machines import Lab, Machine
from tests.lab.programs import command

NAMED_WITHIN_S = 30
SERVES_WITHIN_S = 30
# Only the report depends on this wait, because nothing was promised.
UNPROMISED_WAIT_S = 8
# How long a flaw that needs no problem is in place before the loss.
SETTLE_S = 4
STABLE_WRITES = 5
STABLE_READINGS = 4
HIDDEN = "hidden"

Problem = dict[str, Any]


def names(problem: Problem, machine: Machine) -> bool:
    text = json.dumps(problem)
    # Such as "sentinel 2" or "sentinels 2 and 3".
    by_id = machine.name.startswith("s") and re.search(rf"(?i)sentinels? (\d,? (and |or )?)*{machine.name[1]}\b", text)
    return bool(by_id or re.search(rf"{re.escape(machine.ip)}\b", text))


def fails_status(problem: Problem) -> bool:
    return bool(problem["severity"] != "notice" or problem.get("silenced"))


class Trial:
    def __init__(self, fleet: ZonedFleet, flaw: Flaw, result: Result) -> None:
        self.fleet, self.flaw, self.result = fleet, flaw, result
        self.suspects = [fleet[name] for name in flaw.suspects]
        self.usual = {problem["key"] for sentinel in fleet.sentinels for problem in fleet.status(sentinel).get("problems", [])}

    def new_problems(self) -> dict[Machine, list[Problem]]:
        """Of each sentinel that answers. The flaw itself may keep one from answering."""
        statuses = {sentinel: self.fleet.status(sentinel) for sentinel in self.fleet.sentinels}
        return {sentinel: [it for it in status["problems"] if it["key"] not in self.usual] for sentinel, status in statuses.items() if status}

    def is_about_flaw(self, problem: Problem) -> bool:
        return bool(problem["remedy"]) and any(names(problem, suspect) for suspect in self.suspects)

    def asks_for_repair(self, problem: Problem) -> bool:
        return self.is_about_flaw(problem) and bool(re.search(self.flaw.remedy, problem["remedy"], re.IGNORECASE))

    def is_named(self) -> bool:
        found = self.new_problems()
        # A sentinel without a majority cannot know the cause, and says so.
        informed = [problems for problems in found.values() if all(it["kind"] != "no-majority" for it in problems)]
        return bool(informed) and all(any(map(self.asks_for_repair, problems)) for problems in informed)

    def has_warning(self) -> bool:
        return all(any(map(fails_status, problems)) for problems in self.new_problems().values())

    def is_repaired(self) -> bool:
        found = self.new_problems()
        remains = any(self.is_about_flaw(it) or fails_status(it) for problems in found.values() for it in problems)
        return len(found) == len(self.fleet.sentinels) and not remains

    def seconds_until(self, condition: Callable[[], bool], limit: float) -> float | None:
        """The condition must last, because a restart raises short problems of its own. Writes meanwhile, as an application would."""
        began, held_at = time.monotonic(), []
        while (elapsed := time.monotonic() - began) < limit or held_at:
            held_at = [*held_at, elapsed] if condition() else []
            if len(held_at) == STABLE_READINGS:
                return held_at[0]
            self.fleet.write_confirmed()
            if self.flaw.suspects_may_exit:
                self.fleet.restart_failed_sentinels(self.suspects)
            time.sleep(0.5)
        return None

    def record_problems(self, moment: str) -> None:
        reporters: dict[str, list[str]] = {}
        for sentinel, problems in self.new_problems().items():
            for it in problems:
                reporters.setdefault(f"{it['severity']} {it['kind']}: {it['evidence']} Remedy: {it['remedy']}", []).append(sentinel.name)
        self.result.details += [f"{moment}, {' '.join(sentinels)}: {text}" for text, sentinels in reporters.items()]

    def check_problem_and_repair(self) -> None:
        """Leaves the flaw in place."""
        repair = self.flaw.inject(self.fleet)
        named_after = self.seconds_until(self.is_named, NAMED_WITHIN_S)
        if named_after is None:
            self.result.failures.append("unnamed")
            return
        kinds = {problem["kind"] for problems in self.new_problems().values() for problem in problems if self.is_about_flaw(problem)}
        self.result.facts.append(f"named in {named_after:.0f} s ({', '.join(sorted(kinds))})")
        repair()
        repaired_after = self.seconds_until(self.is_repaired, NAMED_WITHIN_S)
        if repaired_after is None:
            self.result.failures.append("unrepaired")
            self.record_problems("after the repair")
        else:
            self.result.facts.append(f"repaired in {repaired_after:.0f} s")
        self.flaw.inject(self.fleet)
        # A notice can come before the warning, and a reading between them would cost a second trial.
        self.seconds_until(lambda: self.has_warning() and self.is_named(), NAMED_WITHIN_S)
        if not self.is_named():
            self.result.failures.append("unnamed the second time")

    def promises(self, loss: Loss) -> dict[str, list[str]]:
        """The sentinels that make each claim."""
        fleet, lost = self.fleet, [self.fleet[name].ip for name in loss.machines]

        def forecasts_survival(sentinel: Machine) -> bool:
            forecast = json.loads(fleet.ask(sentinel, "SENTINEL", "FORECAST", *lost) or "{}")
            summary = fleet.status(sentinel).get("tolerance", {})
            return bool(forecast.get("survives") or (loss.is_tolerated and summary.get("any_zone")))

        claims = {"healthy": fleet.is_healthy} | ({"survives": forecasts_survival} if lost else {})
        # Two readings, so that a stall of the machine does not hide a claim.
        found = {claim: sorted({it.name for it in fleet.sentinels * 2 if holds(it)}) for claim, holds in claims.items()}
        return {claim: sentinels for claim, sentinels in found.items() if sentinels}

    def cause_loss(self) -> None:
        fleet, loss = self.fleet, self.flaw.loss
        if loss.cause:
            loss.cause(fleet)
        else:
            fleet.power_off(tuple(fleet[name] for name in loss.machines))

    def close_connections(self) -> None:
        for pair in itertools.product(*(machines(self.fleet, side) for side in self.flaw.reconnects)):
            for machine, other in itertools.permutations(pair):
                command("ip", "netns", "exec", machine.name, "ss", "--kill", "--tcp", "dst", other.ip)

    def outage(self, limit: float) -> str:
        """Empty once new clients have written several times in a row."""
        deadline, successes = time.monotonic() + limit, 0
        while successes < STABLE_WRITES:
            error = self.fleet.new_client_error()
            if error and time.monotonic() > deadline:
                return error
            successes = 0 if error else successes + 1
            time.sleep(0.5)
        return ""

    def lost_writes(self) -> str:
        master, keys = self.fleet.named_master(), self.fleet.confirmed
        present = self.fleet.ask(master, "EXISTS", *keys) if master else None
        if present is None:
            return "the confirmed writes cannot be read"
        return f"{len(keys) - present} of {len(keys)} confirmed writes are lost" if present < len(keys) else ""

    def check_loss(self) -> dict[str, list[str]]:
        loss, result = self.flaw.loss, self.result
        promises = self.promises(loss)
        self.record_problems("before the loss")
        self.cause_loss()
        # The forecast is about the loss alone. A healthy fleet must also be able to open its connections again.
        if self.flaw.reconnects and "healthy" in promises:
            self.close_connections()
        must_serve = "survives" in promises or (loss.is_tolerated and bool(promises))
        outage = self.outage(SERVES_WITHIN_S if must_serve else UNPROMISED_WAIT_S)
        lost = "" if outage else self.lost_writes()
        result.facts.append(", ".join(f"{claim} on {' '.join(sentinels)}" for claim, sentinels in promises.items()) or "no promise")
        result.facts.append(f"then {outage or lost or 'survived'}")
        if (outage and must_serve) or (lost and promises):
            result.failures.append(HIDDEN)
            self.record_problems("after the loss")
        return promises


def play(name: str, is_patient: bool, lab: Lab, result: Result) -> None:
    flaw = FLAWS[name]
    fleet = ZonedFleet(lab, flaw.setup)
    fleet.start()
    fleet.write_confirmed()
    if not fleet.confirmed:
        raise RuntimeError("no write was confirmed, so the loss check would prove nothing")
    trial = Trial(fleet, flaw, result)
    if flaw.suspects and not is_patient:
        trial.check_problem_and_repair()
    else:
        flaw.inject(fleet)
        trial.seconds_until(lambda: False, NAMED_WITHIN_S if is_patient else SETTLE_S)
        if flaw.suspects and trial.seconds_until(trial.is_named, SETTLE_S) is None:
            result.failures.append("unnamed")
    promises = trial.check_loss()
    if name.startswith(CONTROL) and list(map(len, promises.values())) != [3, 3]:
        result.failures.append("a sound fleet is not healthy, or forecasts no survival")


def run(name: str) -> Result:
    first = in_lab(partial(play, name, False))
    if HIDDEN not in first.failures or any(failure.startswith("unnamed") for failure in first.failures):
        return first
    # The sentinels have 30 s to withdraw a promise. Waiting that long only where it decides the verdict halves the run.
    second = in_lab(partial(play, name, True))
    first.failures.remove(HIDDEN)
    return Result([*first.facts, f"again after {NAMED_WITHIN_S} s", *second.facts], first.failures + second.failures, second.details)


def main() -> int:
    parser = lab_option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, FLAWS)
    prepare_labs(options.peer)
    return run_cases(names, options, run)
