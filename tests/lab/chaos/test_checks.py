"""The judges judged: each finds what was planted, and finds nothing in an honest history."""

import csv
import tempfile
import types
import unittest
import unittest.mock

from tests.lab.chaos import checks
from tests.lab.chaos import errors
from tests.lab.fleet import Fleet
from tests.lab.chaos import masters
from tests.lab.chaos import promises
from tests.lab.chaos import tables
from tests.lab.chaos import world


def record(kind, key, value, invoked, returned, outcome="ok", server="A", waited=False):
    return [kind, key, value, invoked, returned, outcome, server, waited]


def old_acks(*words):
    return len(masters.old_records(*words))


class Losses(unittest.TestCase):
    def test_counts_what_is_missing_and_what_a_replica_had_confirmed(self):
        history = [
            record("set", "set:c1:1", 1, 0, 1), record("setw", "setw:c1:1", 1, 0, 1, waited=True),
            record("set", "set:c1:2", 2, 1, 2, "maybe"), record("push", "list:c1", 1, 0, 1, waited=True),
            record("incr", "counter:c1", 7, 0, 1, waited=True),
        ]
        whole = {"keys": {"set:c1:1", "setw:c1:1"}, "lists": {"list:c1": ["1"]}, "counters": {"counter:c1": "7"}}
        self.assertEqual(checks.losses(history, whole), (4, 0, 3, 0))
        self.assertEqual(checks.losses(history, {"keys": {"setw:c1:1"}, "lists": {}, "counters": {"counter:c1": "5"}}), (4, 2, 3, 3))

    def test_lists_keep_order_and_hold_nothing_twice(self):
        history = [record("push", "list:c1", number, 0, 1) for number in (1, 2, 3)]
        self.assertEqual(checks.list_faults(history, {"lists": {"list:c1": ["1", "9", "2", "3"]}}), 0)
        self.assertEqual(checks.list_faults(history, {"lists": {"list:c1": ["1", "3", "2", "2"]}}), 2)


class Registers(unittest.TestCase):
    def test_honest_histories(self):
        write, read = lambda *words: record("write", "r", *words), lambda *words: record("read", "r", *words)
        honest = [read("", 0, 1), write("a", 1, 4), read("", 2, 3), read("a", 3, 5), write("b", 6, 7), read("b", 8, 9)]
        self.assertTrue(checks.linearizable(honest))
        # Nobody knows whether it happened, until it is read much later.
        self.assertTrue(checks.linearizable([write("a", 1, 2, "maybe"), write("b", 3, 4), read("b", 5, 6), read("a", 7, 8)]))

    def test_dishonest_ones(self):
        write, read = lambda *words: record("write", "r", *words), lambda *words: record("read", "r", *words)
        self.assertFalse(checks.linearizable([write("a", 1, 2), read("", 3, 4)]), "a write is forgotten")
        self.assertFalse(checks.linearizable([write("a", 1, 2), write("b", 3, 4), read("a", 5, 6)]), "an old value returns")
        self.assertFalse(checks.linearizable([read("a", 0, 1), write("a", 2, 3)]), "read before it was written")
        self.assertFalse(checks.linearizable([read("x", 0, 1)]), "read out of nothing")
        back = [write("a", 0, 9), write("b", 0, 9), read("a", 1, 2), read("b", 3, 4), read("a", 5, 6)]
        self.assertFalse(checks.linearizable(back), "two values take turns")

    def test_a_write_that_no_replica_confirmed_may_vanish_and_one_that_was_confirmed_may_not(self):
        first, read = record("write", "r", "a", 0, 1, waited=True), lambda *words: record("read", "r", *words)
        vanished = [first, record("write", "r", "b", 2, 3), read("b", 4, 5), read("a", 6, 7)]
        self.assertEqual(checks.registers(vanished), (1, 1, 0))
        vanished[1][7] = True
        self.assertEqual(checks.registers(vanished), (1, 1, 1))

    def test_an_emptied_server_may_show_that_for_a_moment_only(self):
        history = [record("write", "r", "a", 0, 1, waited=True), record("read", "r", "", 5, 5.1)]
        history.append(record("read", "r", "a", 9, 9.1, server="B"))
        self.assertEqual(checks.registers(history), (1, 1, 1))
        self.assertEqual(checks.registers(history, [("A", 4, 1)]), (1, 1, 0))
        self.assertEqual(checks.registers(history, [("B", 4, 1)]), (1, 1, 1), "another one did it")
        self.assertEqual(checks.registers(history + [record("read", "q", "", 3.5, 4.01)], [("A", 4, 1)]), (2, 1, 1), "too late")


class Masters(unittest.TestCase):
    samples = [(0, "s1", "A", 1), (10, "s1", "B", 2)]

    def test_an_old_master_that_goes_on(self):
        history = [record("set", "k", 1, 9.5, 9.6, server="B"), record("set", "k", 1, 9.7, 9.8, server="A")]
        self.assertEqual(old_acks(history, self.samples, [5]), 1)
        self.assertEqual(old_acks([record("set", "k", 1, 4.9, 9.8), history[0]], self.samples, [5]), 0, "asked before the fault")
        self.assertEqual(old_acks([record("set", "k", 1, 9.0, 9.5), history[0]], self.samples, [5]), 0, "before the new one began")
        late = [history[0], record("set", "k", 1, 9.7, 9.9, server="A")]
        self.assertEqual(old_acks(late, self.samples, [5, 9.65]), 0, "another fault came: A may be master again")

    def test_samples_that_come_late_are_no_proof(self):
        # A, then B, then A again; that A reigns again is sampled three seconds after it began.
        samples = [(0, "s1", "A", 1), (10, "s1", "B", 2), (23, "s1", "A", 3)]
        history = [record("set", "k", 1, 9.5, 9.6, server="B"), record("set", "k", 1, 20.4, 20.5, server="A")]
        self.assertEqual(old_acks(history, samples, [5, 19]), 0)
        self.assertEqual(old_acks(history + [record("set", "k", 1, 18, 18.1, server="A")], samples, [5, 19]), 1)

    def test_writes_of_a_restarted_old_master_do_not_date_its_later_promotion(self):
        samples = self.samples + [(22.4, "s1", "A", 3)]
        writes = [(9.5, "B"), (20, "A"), (21, "B"), (21.5, "B"), (22.3, "A"), (23, "B")]
        history = [record("set", "k", 1, at, at + 0.01, server=server) for at, server in writes]
        blamed = masters.old_records(history, samples, [5, 22])
        self.assertEqual([(r[3], r[6]) for r in blamed], [(20, "A"), (23, "B")])

    def test_a_sample_that_spans_a_switch_is_discarded(self):
        fleet = types.SimpleNamespace(sentinels=[types.SimpleNamespace(name="s1")], sentinel_address=lambda _: None, sentinel_password=None)
        for epoch_before, expected in (("1", []), ("2", [("s1", "B:1", 2)])):
            with unittest.mock.patch("tests.lab.fleet.Connection") as connection:
                connection.return_value.reply.side_effect = [["config-epoch", epoch_before], ["B", "1"], ["config-epoch", "2"]]
                self.assertEqual(Fleet.published(fleet, "group"), expected)

    def test_epochs_and_switches(self):
        self.assertEqual(masters.reigns(self.samples), [(0, "A"), (10, "B")])
        self.assertEqual(masters.shared_epochs(self.samples), 0)
        self.assertEqual(masters.shared_epochs(self.samples + [(11, "s2", "A", 2)]), 1)

    def test_fences_grow_with_their_holders(self):
        fence = lambda number, asked, answered, waited=True: record("fence", "fence", number, asked, answered, waited=waited)
        self.assertEqual(checks.fences_reused([fence(2, 0, 2), fence(1, 1, 3), fence(3, 4, 5)]), 0, "two asked at one time")
        self.assertEqual(checks.fences_reused([fence(1, 0, 1), fence(2, 2, 3), fence(2, 4, 5), fence(1, 6, 7)]), 2)
        self.assertEqual(checks.fences_reused([fence(1, 0, 1, False), fence(1, 2, 3)]), 0, "no replica had confirmed it")

    def test_every_master_is_told_in_its_turn(self):
        samples = [(0, "s1", "A:1", 1), (10, "s1", "B:1", 2), (20, "s2", "A:1", 3), (30, "s2", "B:1", 4)]
        told = [(when, "s1", "+switch-master", "g X 1 %s 1" % name) for when, name in ((9, "B"), (19, "A"), (29, "B"))]
        self.assertEqual(masters.unheard(told, samples), 0)
        self.assertEqual([masters.unheard(some, samples) for some in (told[:2], told[::2], [])], [1, 1, 3])
        bodies = [(str(number), '{"type":"+switch-master","at":%d}' % number) for number in range(3)]
        self.assertEqual([masters.webhook_faults(told, some, samples) for some in (bodies, bodies[:2])], [0, 1])

    def test_failovers_belong_to_their_faults(self):
        samples = self.samples + [(20, "s1", "A", 3)]
        self.assertEqual(masters.failover_faults(samples, [(0, 2, 2)]), (0, 0))
        self.assertEqual(masters.failover_faults(samples, [(8, 1, 1), (18, 0, 1)]), (0, 0))
        self.assertEqual(masters.failover_faults(samples, [(8, 0, 0), (18, 2, 3)]), (1, 1), "one too many, then one too few")

    def test_locks_and_outages_and_events(self):
        held = [record("lock", "lock", "x", 0, 0.1, waited=True), record("lock", "lock", "y", 1, 1.1, waited=True)]
        self.assertEqual(checks.lock_overlaps(held), 1)
        self.assertEqual(checks.lock_overlaps(held + [record("unlock", "lock", "x", 0.9, 1)]), 0)
        self.assertEqual(checks.lock_overlaps(held, forward=[0.5]), 0, "its time ended with the clock's step")
        self.assertEqual(checks.lock_overlaps(held, forward=[-1, 2]), 1, "no step came between")
        writes = [record("set", "set:c1:%d" % when, 1, when, when) for when in (1, 2, 6)]
        self.assertEqual(masters.outage_s(writes, "c1", 0, 7), 4)
        event = (0, "s1", "+switch-master", "g A B")
        self.assertEqual((masters.told_twice([event]), masters.told_twice([event, event])), (0, 1))
        same, back = (0, "s2", "+switch-master", "g A B"), (0, "s2", "+switch-master", "g B A")
        self.assertEqual([masters.told_twice([event, between, event]) for between in (same, back)], [1, 0])
        self.assertEqual(masters.webhook_faults([event], [("1", '{"type":"+switch-master"}')]), 0)
        self.assertEqual(masters.webhook_faults([event], [("1", "a"), ("1", "b")]), 2)

    def test_an_old_stock_master_has_its_time_and_no_more(self):
        # It is cut off at 10 and killed at 20, is started at 30 and answers from 32 on.
        answers = [record("read", "r", "", when, when) for when in (9, 10.1, 32)]
        loose = [(10, 7), (20, 1), (30, 1)]
        for when, strays in ((8, 1), (8.8, 0), (16.9, 0), (18, 1), (19.5, 0), (32.9, 0), (33.1, 1)):
            stray = record("set", "k", 1, when, when)
            self.assertEqual(masters.astray([stray], answers + [stray], loose), strays, when)

    def test_a_wait_timeout_does_not_count_against_an_old_master(self):
        answer = record("read", "r", "", 10.1, 10.1)
        for kind, invoked, returned, strays in (("setw", 16.9, 17.4, 0), ("setw", 17.2, 17.7, 1), ("setw", 16.9, 18, 1),
                                                ("set", 16.9, 17.4, 1)):
            write = record(kind, "k", 1, invoked, returned, waited=False)
            self.assertEqual(masters.astray([write], [answer, write], [(10, 7)]), strays, write)


class Promises(unittest.TestCase):
    def test_each_system_is_held_to_its_own(self):
        kept = dict.fromkeys(promises.ALWAYS + promises.BUNDLED + ("lost",), 0) | {"converged_s": 1, "settled_s": 5}
        self.assertEqual(promises.broken(True, True, "none", kept), [])
        for key in promises.ALWAYS:
            self.assertEqual([promises.broken(True, bundled, "none", kept | {key: 1}) for bundled in (True, False)], [[key], [key]])
        self.assertEqual([promises.broken(True, bundled, "none", kept | {"old_acks": 1}) for bundled in (True, False)], [["old_acks"], []])
        self.assertEqual(promises.broken(True, False, "switchover", kept | {"lost": 1}), ["lost"])
        self.assertEqual(promises.broken(True, True, "power-cut", kept | {"lost_waited": 1, "lost": 1}), [])
        self.assertEqual(promises.broken(True, True, "power-cut-always", kept | {"lost_waited": 1, "lost": 1}), ["lost_waited", "lost"])
        lost = kept | {"lost_waited": 1}
        self.assertEqual([promises.broken(True, bundled, "restart-empty", lost) for bundled in (True, False)], [["lost_waited"], []])
        for late in (None, 6):
            self.assertEqual(promises.broken(True, False, "none", kept | {"converged_s": late}), ["converged"])
        self.assertEqual(promises.broken(True, False, "none", {"error": "no such luck"}), ["error"])
        self.assertEqual(promises.broken(False, False, "none", kept | {"wiped": 1}), [], "nobody promised it")

    def test_the_summary_compares_what_all_went_through(self):
        found = {key: 1 for _, _, key in tables.MEASURES}
        results = {(name, system): dict(found) for name in ("a", "b", "c", "power-cut") for system in ("x", "y")}
        results["c", "y"] = {"error": "it never began"}
        results["b", "y"]["converged_s"] = None
        lines = tables.summary(results, ["a", "b", "c", "power-cut"], ["x", "y"]).splitlines()
        self.assertEqual([lines[0], lines[2]], ["| over 2 scenarios, without power-cut | x | y |", "| acknowledged writes lost | 2 | 2 |"])
        self.assertEqual(lines[-1], "| slowest convergence | 1.0 s | never |")

    def test_the_page_lists_failed_trials_and_the_data_file_lists_all(self):
        clean = dict.fromkeys(tables.LINE + ("registers", "outage_s", "converged_s", "refused", "failed", "excess_errors"), 0)
        clean |= {"settled_s": 5, "master_fault": False, "refused_by": {}, "failed_by": {}}
        trials = {"clean": clean, "lossy": clean | {"lost": 3}, "late": clean | {"converged_s": 6}, "unfinished": {"error": "no port"}}
        results, systems = {(name, "x"): found for name, found in trials.items()}, {"x": (True, True)}
        rows = tables.failures(results, trials, systems).splitlines()[2:]
        self.assertEqual([row.split()[1] for row in rows], ["lossy", "late", "unfinished"])
        with tempfile.NamedTemporaryFile("r") as file:
            tables.write_trials(file.name, results, trials, systems)
            lost = {row["scenario"]: row["lost"] for row in csv.DictReader(file)}
        self.assertEqual(lost, {"clean": "0", "lossy": "3", "late": "0", "unfinished": ""})


class ClientErrors(unittest.TestCase):
    history = [
        record("set", "k", 1, 0, 1), record("set", "k", 2, 1, 2, "maybe"), record("refused", "READONLY", None, 1, 2, "maybe"),
        record("refused", "READONLY", None, 5, 6, "maybe"), record("refused", "MISCONF", None, 6, 7, "maybe"),
        record("failed", "timeout", None, 9, 12, "maybe"), record("stubborn", "k", 1, 9, 12, "maybe"),
    ]

    def result(self, refused=0, failed=0, master_fault=False):
        history = [record("refused", "READONLY", None, 0, 1, "maybe")] * refused + [record("failed", "timeout", None, 0, 1, "maybe")] * failed
        sound = dict.fromkeys(promises.ALWAYS + promises.BUNDLED, 0) | {"converged_s": 1, "settled_s": 5}
        return sound | errors.count(history) | {"master_fault": master_fault}

    def verdict(self, ours, baseline, bundled=True):
        results = {("a", "ours"): ours} | ({("a", errors.BASELINE): baseline} if baseline else {})
        errors.compare(results)
        return ours["excess_errors"], promises.broken(True, bundled, "a", ours)

    def test_errors_are_counted_once_and_by_reason(self):
        found = errors.count(self.history)
        self.assertEqual(found, {"refused": 3, "refused_by": {"READONLY": 2, "MISCONF": 1}, "failed": 1, "failed_by": {"timeout": 1}})
        self.assertEqual(errors.describe(found, "refused"), "3 (READONLY 2, MISCONF 1)")

    def test_more_errors_than_redis_sentinel_fail_the_run(self):
        for bundled in (True, False):
            self.assertEqual(self.verdict(self.result(refused=1), self.result(), bundled), (1, ["excess_errors"]))
        self.assertEqual(self.verdict(self.result(2, 2), self.result(failed=3)), (1, ["excess_errors"]))

    def test_as_many_or_fewer_errors_pass(self):
        self.assertEqual(self.verdict(self.result(refused=3), self.result(failed=3)), (0, []))
        self.assertEqual(self.verdict(self.result(), self.result(failed=3)), (0, []))

    def test_nothing_is_compared_with_a_master_fault_or_without_both_results(self):
        self.assertEqual(self.verdict(self.result(9, master_fault=True), self.result(master_fault=True)), (None, []))
        self.assertEqual(self.verdict(self.result(9), None), (None, []))
        self.assertEqual(self.verdict(self.result(9), {"error": "did not start"}), (None, []))
        self.assertEqual(self.verdict({"error": "did not start"}, self.result()), (None, ["error"]))

    def test_a_merged_result_is_compared_again(self):
        ours = self.result(2)
        self.assertEqual(self.verdict(ours, self.result()), (2, ["excess_errors"]))
        self.assertEqual(self.verdict(ours, self.result(2)), (0, []))

    def test_the_table_shows_counts_and_verdict(self):
        systems = ["ours", errors.BASELINE]
        results = {("a", "ours"): self.result(2), ("a", errors.BASELINE): self.result(failed=1), ("b", "ours"): self.result(),
                   ("b", errors.BASELINE): self.result(), ("c", "ours"): self.result(master_fault=True)}
        errors.compare(results)
        self.assertEqual(tables.client_errors(results, ["a", "b", "c"], systems).splitlines()[2:], [
            "| a | no | 2 (READONLY 2) | 0 | 0 | 1 (timeout 1) | ours +1 |", "| b | no | 0 | 0 | 0 | 0 | no |",
            "| c | yes | 0 | 0 |  |  | not compared |"])

    def test_a_failover_after_the_deadline_is_missing(self):
        state = world.World(types.SimpleNamespace(lab=None), None)
        for deadline, missing in ((None, 0), (11, 0), (9, 1)):
            state.failover_deadline = deadline
            self.assertEqual(masters.failover_faults(Masters.samples, state.expected_failovers(1, 1))[1], missing)


if __name__ == "__main__":
    unittest.main()
