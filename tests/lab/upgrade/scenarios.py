"""The steps of each upgrade, and the checks that follow every step."""

import signal
import subprocess

from tests.lab.upgrade.fleet import (
    CLUSTER,
    GROUP,
    PASSWORD,
    ClusterFleet,
    SyncFleet,
    UpgradeFleet,
)
from tests.lab.upgrade.node import DEADLINE_SECONDS, HOST, CheckFailed, check
from tests.lab.upgrade.writer import Writer

# Each differs from the configuration file, so a lost setting is visible.
SETTINGS = {"parallel-syncs": "2", "failover-timeout": "61000", "down-after-milliseconds": "8000"}
SWITCHOVER_TIMEOUT = ("--timeout", "30000")


class Upgrade:
    """What all scenarios share. A subclass defines `steps`."""

    fleet_type = UpgradeFleet
    tags = ("key",)
    uses_wait = True

    def __init__(self, directory, bundled, old, new):
        self.fleet, self.old, self.new = self.fleet_type(directory, bundled), old, new
        self.writers = [Writer(self.fleet, tag, self.uses_wait) for tag in self.tags]
        self.incidents = {}
        self.old_level = None
        self.user_count = 0

    def run(self):
        try:
            self.set_up()
            self.steps()
            self.conclude()
            for writer in self.writers:
                writer.finish()
        finally:
            for writer in self.writers:
                writer.stopping.set()
            self.fleet.kill_all()

    def conclude(self):
        self.verify_final_level()
        self.crash_master()

    def sentinels_running(self, binary):
        return [sentinel for sentinel in self.fleet.sentinels if sentinel.binary == binary]

    def set_up(self):
        self.start_fleet(self.old)
        self.crash_master()

    def start_fleet(self, binary):
        fleet, first = self.fleet, self.fleet.sentinels[0]
        print(f"  start the {self.label(binary)} version")
        fleet.start_all(binary)
        for group in fleet.groups:
            for name, value in {"auth-pass": PASSWORD, **SETTINGS}.items():
                self.set_option(first, group, name, value)
        self.old_level = self.first_level()
        # Until `sync` is in force, a reply does not confirm a write.
        fleet.wait_for("a healthy fleet", fleet.is_healthy)
        for writer in self.writers:
            writer.start()
        self.verify()

    def first_level(self):
        return self.fleet.log_version(self.fleet.sentinels[0])

    def set_option(self, sentinel, group, name, value):
        self.fleet.wait_for(f"SET {name}", lambda: sentinel.call("SENTINEL", "SET", group, name, value))

    def verify(self):
        """Waits until the fleet is healthy and takes writes, then checks everything stored so far."""
        fleet = self.fleet
        fleet.wait_for("a healthy fleet", fleet.is_healthy)
        for writer in self.writers:
            writer.verify_progress()
        for sentinel in fleet.sentinels:
            self.verify_settings(sentinel)
            self.verify_incidents(sentinel)
        self.incidents = fleet.incidents(fleet.sentinels[0])
        if self.sentinels_running(self.old):
            self.verify_level_is_unchanged()
        if self.shares_users():
            self.replace_shared_user()

    def shares_users(self):
        return self.fleet.bundled

    def replace_shared_user(self):
        """Checks that every server still has only the last user, and replaces it through another server each time."""
        fleet = self.fleet
        servers = next(iter(fleet.groups.values()))

        def all_have_only_last_user():
            expected = [f"user-{self.user_count}"] if self.user_count else []
            names = (server.call("ACL", "USERS") for server in servers)
            return all([name for name in own if name.startswith("user-")] == expected for own in names)

        fleet.wait_for("the shared user", all_have_only_last_user)
        self.user_count += 1
        server = servers[self.user_count % len(servers)]
        fleet.wait_for("a new user", lambda: server.call("ACL", "SETUSER", f"user-{self.user_count}", "on", ">secret"))
        fleet.wait_for("a deletion", lambda: server.call("ACL", "DELUSER", f"user-{self.user_count - 1}") >= 0)
        fleet.wait_for("the new shared user", all_have_only_last_user)

    def verify_settings(self, sentinel):
        for group in self.fleet.groups:
            shown = self.fleet.settings(sentinel, group)
            for name, value in SETTINGS.items():
                check(shown[name] == value, f"{sentinel.name} has {name} {shown[name]}, expected {value}")

    def verify_incidents(self, sentinel):
        current = self.fleet.incidents(sentinel)
        for key, before in self.incidents.items():
            check(key in current, f"{sentinel.name} lost incident {key}")
            for field in ("group", "epoch", "cause", "old_master", "successor", "outcome"):
                check(current[key][field] == before[field], f"{sentinel.name}: {field} of {key} changed")
            # Steps are still added after a failover ends, for example when the old master returns.
            steps = {(step["at_ms"], step["text"]) for step in current[key]["steps"]}
            lost = [step for step in before["steps"] if (step["at_ms"], step["text"]) not in steps]
            check(not lost, f"{sentinel.name} lost steps of incident {key}: {lost}")

    def verify_level_is_unchanged(self):
        for sentinel in self.sentinels_running(self.new):
            level = self.fleet.feature_level(sentinel)
            check(level == self.old_level, f"{sentinel.name} is at level {level} in a mixed fleet")

    def verify_final_level(self):
        fleet = self.fleet
        level = fleet.log_version(fleet.sentinels[0])

        def reached():
            return all(fleet.feature_level(node) == level for node in fleet.sentinels)

        def share_an_id(servers):
            ids = {server.info().get("vedette_group_id") for server in servers}
            return len(ids) == 1 and all(ids)

        fleet.wait_for(f"feature level {level}", reached)
        print(f"  the feature level was {self.old_level}, and is {level}")
        if fleet.bundled:
            fleet.wait_for("one id per group", lambda: all(map(share_an_id, fleet.groups.values())))
            print("  all servers of a group have the same group id")

    def crash_master(self):
        """Kills the master and restarts it after the failover. Returns the sentinels that led it."""
        fleet, group, known = self.fleet, self.writers[0].group(), set(self.incidents)
        master = fleet.master(group)
        print(f"  kill the master, {master.name}")
        master.kill()
        fleet.wait_for("a new master", lambda: fleet.master(group) is not master)
        master.start(master.binary)
        self.verify()
        added = [incident for key, incident in self.incidents.items() if key not in known]
        check(added, "the failover left no incident")
        return {fleet.sentinels[leader - 1] for incident in added for leader in incident["leaders"]}

    def elect(self, binary):
        """If the leader does not run `binary`, suspends it until another sentinel has taken over."""
        fleet = self.fleet
        leader = fleet.wait_for_leader(fleet.sentinels)
        if leader.binary == binary:
            return
        leader.process.send_signal(signal.SIGSTOP)
        successor = fleet.wait_for_leader([node for node in fleet.sentinels if node is not leader])
        # A committed entry shows that the successor leads and will not hand leadership back.
        self.set_option(successor, fleet.group_names[0], "quorum", 2)
        leader.process.send_signal(signal.SIGCONT)
        self.verify()

    def fail_over_under(self, binary, label):
        print(f"  mixed fleet: fail over under {label} leader")
        for _ in range(3):
            self.elect(binary)
            if self.crash_master() <= set(self.sentinels_running(binary)):
                return
        raise CheckFailed(f"none of 3 failovers ran under {label} leader")

    def label(self, binary):
        return "old" if binary == self.old else "new"

    def restart(self, node, binary):
        print(f"  restart {node.name} with the {self.label(binary)} version")
        node.stop()
        node.start(binary)
        self.verify()

    def upgrade(self, node):
        self.restart(node, self.new)

    def restart_all(self, binary):
        print(f"  stop everything, start the {self.label(binary)} version")
        self.fleet.stop_all()
        self.fleet.start_all(binary)
        self.verify()

    def cli(self, *arguments, status=0, binary=None):
        """Runs the new command line unless `binary` is given. A `status` of None accepts any exit status."""
        command = [binary or self.new, *arguments, "--sentinel", f"{HOST}:{self.fleet.sentinels[0].port}"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
        output = result.stdout + result.stderr
        check(status in (None, result.returncode), f"{command[0]} {arguments}: {result.returncode}: {output}")
        return result

    def command(self, *arguments):
        self.cli(*arguments)
        self.verify()

    def upgrade_sentinels(self, exercise):
        """Calls `exercise` once for each version, while that version has the majority."""
        first, second, third = self.fleet.sentinels
        self.upgrade(first)
        exercise(self.old, "an old")
        self.upgrade(second)
        exercise(self.new, "a new")
        self.upgrade(third)

    def old_replicas(self, group):
        master = self.fleet.master(group)
        return [node for node in self.fleet.groups[group] if node is not master and node.binary == self.old]

    def upgrade_servers(self, group):
        self.restart_servers(group, self.new)

    def restart_servers(self, group, binary):
        master = self.fleet.master(group)
        for replica in [node for node in self.fleet.groups[group] if node is not master and node.binary != binary]:
            self.restart(replica, binary)
        print(f"  switch over from {master.name}")
        self.command("failover", group, *SWITCHOVER_TIMEOUT)
        check(self.fleet.master(group) is not master, "the switchover did not move the master")
        self.restart(master, binary)


class Rolling(Upgrade):
    """The order of the manual: sentinels, then replicas, then the master after a switchover."""

    def steps(self):
        self.upgrade_sentinels(self.fail_over_under)
        if self.fleet.bundled:
            self.upgrade_servers(GROUP)


class Restart(Upgrade):
    def steps(self):
        self.restart_all(self.new)


class RollingSync(Upgrade):
    """Every acknowledged write counts as confirmed, also in a failover among servers of both versions."""

    fleet_type = SyncFleet
    uses_wait = False

    def steps(self):
        self.upgrade_sentinels(self.fail_over_under)
        self.upgrade(self.old_replicas(GROUP)[0])
        self.crash_master()
        self.upgrade_servers(GROUP)


class RollingCluster(Upgrade):
    """Moves slots under a leader of each version, and in both directions between an old and a new shard."""

    fleet_type = ClusterFleet
    # Slot 3300 moves. Slots 7365 and 15495 stay, so that each shard always takes writes.
    tags = ("b", "c", "a")
    moving_slots = "3000-3999"

    def steps(self):
        self.upgrade_sentinels(self.move_under)
        self.upgrade_shards()

    def upgrade_shards(self):
        self.upgrade_servers("shard-1")
        self.move_slots()
        self.move_slots()
        self.upgrade_servers("shard-2")
        self.move_slots()

    def move_under(self, binary, label):
        print(f"  mixed fleet: move slots under {label} leader")
        for _ in range(3):
            self.elect(binary)
            self.move_slots()
            if self.fleet.wait_for_leader(self.fleet.sentinels).binary == binary:
                return
        raise CheckFailed(f"none of 3 moves ran under {label} leader")

    def move_slots(self):
        writer = self.writers[0]
        source = writer.group()
        target = next(group for group in self.fleet.groups if group != source)
        print(f"  move slots from {self.describe(source)} to {self.describe(target)}")
        self.command("cluster", "move", CLUSTER, "--slots", self.moving_slots, "--to", target)
        check(writer.group() == target, f"{source} still owns the slots")

    def describe(self, group):
        return f"{group} ({self.label(self.fleet.master(group).binary)})"
