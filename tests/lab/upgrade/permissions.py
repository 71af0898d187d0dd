"""Runs a fleet and the commands of one program as users that have only the rules of a release's manual."""

import contextlib
import json

from tests.lab.network import PORTS
from tests.lab.resp import pairs
from tests.lab.upgrade.fleet import CLUSTER, GROUP, PASSWORD, UpgradeFleet
from tests.lab.upgrade.manual import SENTINELS, SERVERS
from tests.lab.upgrade.node import HOST, check, connect
from tests.lab.upgrade.programs import ReleasedPrograms
from tests.lab.upgrade.scenarios import Upgrade

# A command finds the servers with this. It is implied if the manual lists no rules on the sentinels for a task.
FIND_SERVERS = "+sentinel|status"
# The manuals list only what `vedette migrate` needs for its comparison, so the user starts with all the rest.
MIGRATE_BASE = ("~*", "&*", "+@all", "-@transaction", "-client|pause")


class AsDocumentedUsers(ReleasedPrograms):
    """A subclass names the tasks of each user. All users have the same password."""

    def __init__(self, directory, bundled, program, rules):
        super().__init__(directory, bundled, program, program)
        # No process runs an old version.
        self.old = None
        self.rules = rules
        self.users = self.tasks_of_users()
        for server in self.fleet.data:
            self.add_users(server, self.users)
        for sentinel in self.fleet.sentinels:
            self.add_sentinel_users(sentinel.arguments[-1])

    @property
    def programs(self):
        return self.new

    def rules_of(self, tasks, place):
        return [rule for task in tasks for rule in self.rules.get((task, place), ())]

    def user(self, name, rules):
        return " ".join([name, "on", f">{PASSWORD}", *rules])

    def add_users(self, server, users):
        lines = [f"user {self.user(name, self.rules_of(tasks, SERVERS))}" for name, tasks in users.items()]
        comparison = ["Verify, stock servers", "Migrate a group"]
        lines.append(f"user {self.user('migrate', [*MIGRATE_BASE, *self.rules_of(comparison, SERVERS)])}")
        with server.arguments[-1].open("a") as config:
            config.write("\n".join([*lines, "masteruser replication", "enable-debug-command local", ""]))

    def add_sentinel_users(self, config):
        settings = json.loads(config.read_text())
        for group in settings["masters"]:
            group |= {"auth-user": "sentinel", "auth-pass-file": str(self.password_file)}
        settings["users"] = []
        for name, tasks in self.users.items():
            implied = [] if (tasks[0], SENTINELS) in self.rules else [FIND_SERVERS]
            settings["users"].append(self.user(name, [*implied, *self.rules_of(tasks, SENTINELS)]))
        config.write_text(json.dumps(settings))

    def as_user(self, name):
        return ("--server-user", name, *self.login, "--user", name, "--password-file", self.password_file)

    def report(self, user, *arguments):
        print(f"  run {arguments[0]} as the user {user}")
        return json.loads(self.cli(*arguments, *self.as_user(user), "--json").stdout)

    def fail_over(self):
        self.crash_master()
        self.switch_over()
        problems = self.status(self.new)["problems"]
        check(all(problem["kind"] != "command-refused" for problem in problems), f"the status lists {problems}")

    def restore_as(self, name, group, user, *options):
        """Backs up `name`, changes a key of its `group`, and restores it. Returns the report of the restore."""
        fleet, file = self.fleet, self.directory / f"{user}.backup"
        fleet.wait_for("a write", lambda: fleet.master(group).call("SET", "b", user))
        self.wait_for_replicas(group)
        backup_user = "backup-shared" if user == "restore-shared" else "backup"
        self.report(backup_user, "backup", name, "--output", file)
        fleet.wait_for("a write", lambda: fleet.master(group).call("SET", "b", "changed"))
        if user == "restore-shared":
            fleet.wait_for("a deletion", lambda: fleet.master(group).call("ACL", "DELUSER", "shop") >= 0)
        report = self.report(user, "restore", name, file, "--yes", *options)
        self.verify()
        check(fleet.master(group).call("GET", "b") == user, f"{user} did not restore the key")
        return report

    def wait_for_replicas(self, group):
        offset = int(self.fleet.master(group).info()["master_repl_offset"])
        servers = self.fleet.groups[group]
        self.fleet.wait_for("replication", lambda: all(int(s.info()["master_repl_offset"]) >= offset for s in servers))


class OnBundledServers(AsDocumentedUsers):
    def tasks_of_users(self):
        return {
            "sentinel": ["Sentinel", "Sentinel, bundled servers"],
            "replication": ["Replication"],
            "proxy": ["Proxy"],
            "agent": ["Agent"],
            "backup": ["Backup"],
            "backup-shared": ["Backup", "Backup, users and settings"],
            "restore": ["Restore"],
            "restore-atomic": ["Restore", "Restore, atomic"],
            "restore-shared": ["Restore", "Restore, atomic", "Restore, users and settings"],
            "archive": ["Archive"],
            "verify": ["Verify"],
            "repair": ["Verify", "Verify, repair"],
        }

    def steps(self):
        self.fail_over()
        self.use_cluster()
        self.back_up_and_restore_as_users()
        self.verify_and_repair()
        self.run_archiver(self.new, self.as_user("archive"))
        self.run_proxies()
        login = {"auth-user": "agent", "sentinel-user": "agent"}
        login |= dict.fromkeys(["auth-pass-file", "sentinel-pass-file"], str(self.password_file))
        self.run_agent(["--user", *self.user("agent", self.rules["Agent", SERVERS]).split()], login)

    def use_cluster(self):
        """Shards reach each other as the user of replication."""
        print("  share a user and a setting, move slots and publish across shards")
        fleet = self.fleet
        fleet.wait_for("a user", lambda: fleet.master("shard-1").call("ACL", "SETUSER", "shop", "on", ">secret"))
        fleet.wait_for("the shared user", lambda: "shop" in fleet.master("shard-2").call("ACL", "USERS"))
        self.cli("config", "set", GROUP, "maxmemory", "1gb")
        self.command("cluster", "move", CLUSTER, "--slots", "0-9", "--to", "shard-2")
        with contextlib.closing(connect(fleet.master("shard-2").port, PASSWORD)) as subscriber:
            subscriber.call("SUBSCRIBE", "news")
            fleet.master("shard-1").call("PUBLISH", "news", "hello")
            check(subscriber.reply() == ["message", "news", "hello"], "the other shard got another message")

    def back_up_and_restore_as_users(self):
        """Uses the cluster, because a restore of the group would remove confirmed writes."""
        self.restore_as(CLUSTER, "shard-1", "restore")
        check(self.restore_as(CLUSTER, "shard-1", "restore-atomic")["atomic"], "the restore was not atomic")
        self.restore_as(CLUSTER, "shard-1", "restore-shared", "--restore-users")
        check("shop" in self.fleet.master("shard-1").call("ACL", "USERS"), "the user was not restored")

    def verify_and_repair(self):
        self.report("verify", "verify", GROUP)
        replica = next(server for server in self.fleet.groups[GROUP] if server is not self.fleet.master(GROUP))
        replica.call("DEBUG", "POPULATE", 1, "only-here")
        check(replica.call("EXISTS", "only-here:0") == 1, "the replica does not differ")
        self.report("repair", "verify", GROUP, "--repair", "--save-dir", self.directory)
        self.verify()
        check(replica.call("EXISTS", "only-here:0") == 0, "the replica was not repaired")

    def run_proxies(self):
        self.run_relay("--user", "proxy", "--password-file", self.password_file)
        self.run_transparent_proxies(self.new, *self.as_user("proxy"))
        # The proxy carries on without its login on the servers.
        denied = [pairs(entry) for server in self.fleet.data for entry in server.call("ACL", "LOG", 128)]
        denied = [entry["object"] for entry in denied if entry["username"] == "proxy"]
        check(not denied, f"the servers denied the proxy {denied}")


class OnStockServers(AsDocumentedUsers):
    fleet_type = UpgradeFleet

    def run(self):
        """This fleet has no webhook."""
        Upgrade.run(self)

    def tasks_of_users(self):
        return {
            "sentinel": ["Sentinel"],
            "replication": ["Replication"],
            "backup": ["Backup"],
            "restore": ["Restore"],
            "verify": ["Verify", "Verify, stock servers"],
        }

    def rules_of(self, tasks, place):
        """A stock server cannot load a rule for a subcommand of VEDETTE."""
        return [rule for rule in super().rules_of(tasks, place) if not rule.startswith("+vedette|")]

    def steps(self):
        self.fail_over()
        self.restore_as(GROUP, GROUP, "restore", "--match", "b")
        self.report("verify", "verify", GROUP)
        self.import_cluster()
        self.migrate_group()

    def conclude(self):
        """The group has a fourth server by now, which `verify` does not expect."""
        self.writers[0].verify_progress()

    def start_server(self, name, *directives, users=None):
        server = self.add_node(name)
        config = server.directory / "redis.conf"
        lines = [f"port {server.port}", f"bind {HOST}", f'dir "{server.directory}"', "repl-diskless-sync-delay 0"]
        config.write_text("\n".join([*lines, f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", *directives, ""]))
        is_bundled = "require-supervision yes" in directives
        server.arguments = ["server", config] if is_bundled else [config]
        if users:
            self.add_users(server, users)
        server.start(self.new if is_bundled else "redis-server")
        self.fleet.wait_for(name, server.info)
        return server

    def import_cluster(self):
        print("  import a cluster")
        user = self.user("import", self.rules["Migrate a cluster", SERVERS])
        source = self.start_server("source", "cluster-enabled yes", f"cluster-port {next(PORTS)}", f"user {user}")
        target = self.start_server("target", "cluster-enabled yes", "require-supervision yes")
        source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        self.fleet.wait_for("the old cluster", lambda: source.call("SET", "imported", "yes"))
        login = ("--source-user", "import", "--source-password-file", self.password_file, *self.login)
        servers = ("--servers", f"{HOST}:{target.port}")
        self.cli("cluster", "import", f"{HOST}:{source.port}", "--name", CLUSTER, *servers, *login)
        check(self.fleet.wait_for("the new cluster", lambda: target.call("GET", "imported")) == "yes", "another value")

    def migrate_group(self):
        print("  migrate the group")
        users = self.users | {"sentinel": ["Sentinel", "Sentinel, bundled servers"]}
        target = self.start_server("bundled", "require-supervision yes", users=users)
        self.fleet.data.append(target)
        self.cli("migrate", GROUP, "--servers", f"{HOST}:{target.port}", "--server-user", "migrate", *self.login)
        check(self.fleet.master(GROUP) is target, "the migration did not move the master")
