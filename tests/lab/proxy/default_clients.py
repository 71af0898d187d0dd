"""Checks that a failover ends before clients with default settings time out and repeat a write."""

import collections
import itertools
import random
import re
import signal
import time
from pathlib import Path

from tests.lab.cases import Result
from tests.lab.machines import Lab
from tests.lab.programs import VEDETTE, command
from tests.lab.proxy.applications import IOREDIS, REDIS_PY, Application, Supervisor
from tests.lab.proxy.fleets import Settings, VedetteGroup
from tests.lab.resp import Connection

CLIENTS = 4
# One in each third of the slots, so that every client uses every shard.
HASH_TAGS = ("{a}", "{b}", "{c}")


def generated_settings(lab: Lab, shards: int, durability: str) -> Settings:
    folder = Path(lab.dir, "generated")
    hosts = ",".join(f"{lab.net}.{number}" for number in (101, 102, 103))
    layout = ["--shards", str(shards)] if shards > 1 else []
    command(VEDETTE, "init", "--proxy", "--hosts", hosts, "--durability", durability, "--dir", str(folder), *layout)

    def read(files: str, name: str) -> int:
        text = "\n".join(path.read_text() for path in folder.glob(files))
        values = set(re.findall(rf"^ *{name}[:=] *(\d+)\b", text, re.MULTILINE))
        if len(values) != 1:
            raise RuntimeError(f"expected one value of {name} in {folder / files}, found {sorted(values)}")
        return int(values.pop())

    return Settings(read("*/sentinel-*.yaml", "down-after-milliseconds"), read("*/proxy-*.env", "VEDETTE_PROXY_WAIT"), durability)


class Counters(Application):
    """Each counter has one writer, so each reply must be one more than the last."""

    def __init__(self, fleet: VedetteGroup, name: str, program: list[str]) -> None:
        clients = [[f"{tag}:{name}:{client}" for tag in HASH_TAGS] for client in range(CLIENTS)]
        self.keys = list(itertools.chain(*clients))
        super().__init__(fleet, name, [[*program, "counters", *map(",".join, clients)]])

    def has_written_all(self, since: int) -> bool:
        # The first line of a key can be from before the journal was last read.
        writes = collections.Counter(key for key, _, _ in self.lines["ack"][since:])
        return all(writes[key] >= 2 for key in self.keys)

    def longest_pause_ms(self, since: int = 0) -> int:
        return max(int(duration) for _, _, duration in self.lines["ack"][since:])

    def lost_and_doubled(self, connection: Connection) -> tuple[int, int]:
        """Compares every reply, because in the totals a lost write would cancel a doubled one."""
        last, differences = dict.fromkeys(self.keys, 0), []
        for key, value, _ in self.lines["ack"]:
            differences.append(int(value) - last[key] - 1)
            last[key] = int(value)
        differences += [int(connection.call("GET", key) or 0) - value for key, value in last.items()]
        return sum(-n for n in differences if n < 0), sum(n for n in differences if n > 0)


class DefaultClientsTrial(Supervisor):
    programs: tuple[tuple[str, list[str]], ...] = (("redis-py", REDIS_PY), ("ioredis", IOREDIS))

    def __init__(self, fleet: VedetteGroup) -> None:
        super().__init__(fleet, [Counters(fleet, *entry) for entry in self.programs])

    def positions(self) -> dict[Counters, int]:
        return {application: len(application.lines["ack"]) for application in self.applications}

    def wait_for_traffic(self) -> None:
        positions = self.positions()
        self.wait_for("every counter grows", lambda: all(app.has_written_all(since) for app, since in positions.items()))

    def fail_over(self, fault: str, includes_leader: bool, drops_replies: bool) -> int:
        """Returns the duration of the slowest write in milliseconds."""
        fleet, positions = self.fleet, self.positions()
        group = random.choice(fleet.group_names)
        master = self.wait_for("a master is named", lambda: fleet.majority_master(group))
        failed = [master, self.wait_for("a leader is elected", fleet.elected_leader)] if includes_leader else [master]
        if drops_replies:
            # A retry doubles a write that was replicated but not answered, which is rare under so little load.
            fleet.proxy.deaf_to([master])
            time.sleep(0.1)
        if fault == "hang":
            for machine in failed:
                machine.signal(signal.SIGSTOP)
        else:
            self.lab.cut(failed, [machine for machine in self.lab.machines.values() if machine not in failed])
        self.wait_for("another master is named", lambda: fleet.majority_master(group) not in (None, master))
        self.wait_for_traffic()
        self.lab.heal()
        for machine in failed:
            machine.signal(signal.SIGCONT)
        self.wait_for("every group is healthy", fleet.is_healthy)
        self.wait_for_traffic()
        pauses = [application.longest_pause_ms(since) for application, since in positions.items()]
        if min(pauses) < fleet.down_after_ms / 4:
            raise RuntimeError(f"the {fault} did not delay every library: {pauses} ms")
        return max(pauses)

    def cause_faults(self, name: str, failovers: int) -> None:
        for number in range(failovers):
            # The time to detect a fault depends on when it falls between two probes.
            time.sleep(random.uniform(0, 1))
            fault, includes_leader = ("hang", "partition")[number % 2], number % 4 >= 2
            pause = self.fail_over(fault, includes_leader, drops_replies=number % 8 < 4)
            failed = "master and leader" if includes_leader else "master"
            print(f"{time.strftime('%T')} {name}: failover {number + 1} ({fault} of {failed}): pause of {pause} ms", flush=True)

    def run(self, name: str, failovers: int, result: Result) -> None:
        self.fleet.start()
        self.wait_for_traffic()
        self.cause_faults(name, failovers)
        for application in self.applications:
            application.stop_file.touch()
        self.wait_for("the clients stop writing", lambda: all(len(app.lines["stopped"]) >= CLIENTS for app in self.applications))
        self.report(name, result)

    def report(self, name: str, result: Result) -> None:
        may_lose = self.fleet.durability == "async"
        text = f"\n{name}:\n\n| Library | Acknowledged | Errors | Lost | Doubled | Longest pause (ms) |\n|---" + "|--:" * 5 + "|\n"
        with self.fleet.connect() as connection:
            for application in self.applications:
                lost, doubled = application.lost_and_doubled(connection)
                errors = len(application.lines["error"])
                row = (len(application.lines["ack"]), errors, lost, doubled, application.longest_pause_ms())
                text += f"| {application.name} | " + " | ".join(f"{count:,}" for count in row) + " |\n"
                if errors or doubled or (lost and not may_lose):
                    result.failures.append(f"{application.name}: {errors} errors, {lost} lost, {doubled} doubled")
        print(text)
