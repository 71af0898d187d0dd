"""Upgrades under a held feature level, returns to the old version, then upgrades again and confirms."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

from tests.lab.upgrade.fleet import GROUP, SyncFleet
from tests.lab.upgrade.node import HOST, Node, check
from tests.lab.upgrade.samples import Samples
from tests.lab.upgrade.scenarios import RollingCluster, Upgrade

# A sentinel takes a Raft snapshot after 4,096 entries.
SNAPSHOT_ENTRIES = 4200
PROPOSERS = 20
# A process that logs one of these recovers by itself, which would hide an unreadable file.
FORBIDDEN_IN_LOGS = ("state differs from the leader's", "damaged", "newer than", "upgrade Vedette")


class Rollback(Upgrade):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.held = False
        self.samples = Samples(self.tags[0])

    def steps(self):
        fleet = self.fleet
        self.hold()
        first, second, third = fleet.sentinels
        self.upgrade(first)
        self.upgrade(second)
        if fleet.log_version(first) > self.old_level:
            refusal = self.cli("upgrade", "confirm", status=1).stderr
            check("upgrade it" in refusal, f"a mixed fleet was not named as the reason: {refusal}")
        self.upgrade(third)
        self.restart_groups(self.new)
        self.exercise()
        check("vedette upgrade confirm" in self.cli("status").stdout, "the status does not show the hold")

        self.restart_groups(self.old)
        for sentinel in fleet.sentinels:
            self.restart(sentinel, self.old)
        self.crash_master()

        # Without running peers, each process has only its own files.
        self.restart_all(self.new)
        self.crash_master()
        self.restart_all(self.old)
        self.restart_all(self.new)
        self.verify_logs()
        self.confirm()

    def confirm(self):
        print("  confirm the upgrade")
        self.held = False
        self.command("upgrade", "confirm")

    def hold(self):
        print("  hold the feature level")
        self.held = True
        self.command("upgrade", "hold")

    def restart_groups(self, binary):
        for group in self.fleet.groups if self.fleet.bundled else ():
            self.restart_servers(group, binary)

    def master(self):
        return self.fleet.master(self.writers[0].group())

    def verify(self):
        super().verify()
        self.samples.verify(self.master())
        # The old version appends to the files without maintaining their checksums.
        modified = [server.name for server in self.fleet.data if "vedette_modified_files" in server.info()]
        check(not modified, f"{modified} took the other version's writes for an edit")
        report = json.loads(self.cli("upgrade", "status", "--json").stdout)
        check(report["held"] == self.held, f"expected held={self.held}: {report}")
        if self.held:
            self.verify_level_is_unchanged()

    def exercise(self):
        """Makes the new version write every kind of file."""
        if self.fleet.bundled:
            self.write_data_files()
        self.crash_master()
        leader = self.fleet.wait_for_leader(self.fleet.sentinels)
        print(f"  kill the leader, {leader.name}")
        leader.kill()
        self.fleet.wait_for_leader([node for node in self.fleet.sentinels if node is not leader])
        leader.start(self.new)
        self.verify()
        self.compact_raft_log()
        self.crash_master()

    def write_data_files(self):
        print("  write snapshots, append-only files and configuration files")
        servers = self.fleet.data
        for server in servers:
            server.call("CONFIG", "SET", "list-compress-depth", 1)
        self.samples.write(self.master(), "base")
        self.verify()
        for server in servers:
            server.call("BGREWRITEAOF")
        self.fleet.wait_for("the rewrites", lambda: not any(server.is_rewriting() for server in servers))
        self.samples.write(self.master(), "incremental")
        self.verify()
        for server in servers:
            server.call("SAVE")
            server.call("CONFIG", "REWRITE")
        self.load_copy("rdb", "no")
        self.load_copy("aof", "yes")

    def load_copy(self, name, appendonly):
        """Loads the master's files into an old server that has no other source for the data."""
        source = self.master().directory
        copy = Node(f"copy-{name}", source.parent)
        shutil.copy(source / "dump.rdb", copy.directory)
        shutil.copytree(source / "appendonlydir", copy.directory / "appendonlydir")
        copy.arguments = ["server", "--bind", HOST, "--port", str(copy.port), "--dir", copy.directory]
        copy.arguments += ["--appendonly", appendonly]
        copy.start(self.old)
        try:
            self.fleet.wait_for(copy.name, lambda: copy.check_running() or copy.call("DBSIZE"))
            self.samples.verify(copy)
        finally:
            copy.kill()

    def compact_raft_log(self):
        print("  commit entries until the sentinels take a snapshot")
        leader = self.fleet.wait_for_leader(self.fleet.sentinels)

        def propose(number):
            command = ("SENTINEL", "DEBUG", "script-max-runtime", 100_000 + number)
            self.fleet.wait_for("a commit", lambda: leader.call(*command))

        with ThreadPoolExecutor(PROPOSERS) as pool:
            list(pool.map(propose, range(SNAPSHOT_ENTRIES)))
        self.verify()

    def verify_logs(self):
        for node in self.fleet.sentinels + self.fleet.data:
            lines = node.log.read_text(errors="replace").splitlines()
            found = [line for line in lines if any(text in line for text in FORBIDDEN_IN_LOGS)]
            check(not found, f"{node.name} logged: {found[:3]}")


class RollbackSync(Rollback):
    fleet_type = SyncFleet
    uses_wait = False


class RollbackCluster(Rollback, RollingCluster):
    def exercise(self):
        super().exercise()
        self.move_slots()

    def restart_groups(self, binary):
        for group in self.fleet.groups:
            self.restart_servers(group, binary)
            self.move_slots()


class RollbackReleased(Rollback):
    """After a failover and the removal of the group, only the role files say which server is the master."""

    def steps(self):
        self.hold()
        self.restart_all(self.new)
        if self.master() is self.fleet.data[0]:
            self.crash_master()

    def conclude(self):
        fleet, master = self.fleet, self.master()
        print("  remove the group, restart its servers with the old version")
        self.writers[0].finish()
        self.cli("group", "remove", GROUP, "--yes")
        fleet.wait_for("role files", lambda: all(any(node.directory.glob("*.role")) for node in fleet.data))
        for server in fleet.data:
            server.stop()
        for server in fleet.data:
            server.start(self.old)
        fleet.wait_for("the same roles", lambda: master.info()["connected_slaves"] == "2")
        check(master.info()["role"] == "master", f"{master.name} lost its role")
        self.verify_logs()
