"""Runs the command line, agent, proxy and archiver of one version against a fleet of the other."""

import contextlib
import json
import signal
import subprocess
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.lab.network import PORTS
from tests.lab.resp import ReplyError
from tests.lab.upgrade.fleet import (
    CLUSTER,
    GROUP,
    PASSWORD,
    ClusterFleet,
    webhook_settings,
)
from tests.lab.upgrade.node import DEADLINE_SECONDS, HOST, Node, check, connect
from tests.lab.upgrade.proxy import Counter
from tests.lab.upgrade.scenarios import SWITCHOVER_TIMEOUT, Upgrade

STOCK_GROUP = "stock"
QUERIES = (
    ("status",),
    ("explain", GROUP),
    ("incidents",),
    ("peer", "list"),
    ("webhooks", "list"),
    ("webhooks", "dead"),
    ("drill", "--list"),
    ("group", "list"),
    ("config", "show"),
    ("cluster", "status"),
    ("upgrade", "status"),
)


class RejectingReceiver(BaseHTTPRequestHandler):
    """Turns each delivery into a dead letter."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_error(HTTPStatus.BAD_REQUEST)

    def log_message(self, *_):
        pass


class FullFleet(ClusterFleet):
    """A synchronous group, a cluster and a webhook."""

    group_names = (GROUP, *ClusterFleet.group_names)

    def __init__(self, directory, _bundled):
        self.webhook_port = next(PORTS)
        super().__init__(directory, bundled=True)

    def directives_of(self, server):
        return () if server in self.groups[GROUP] else self.directives

    def monitored(self):
        settings = super().monitored()
        settings["masters"][0]["durability"] = "sync"
        return settings | webhook_settings(self.webhook_port, "+shared-state")

    def group_of(self, _key):
        return GROUP


class ReleasedPrograms(Upgrade):
    """The old programs, on a new fleet that uses the features added since."""

    fleet_type = FullFleet

    def __init__(self, directory, bundled, old, new):
        super().__init__(directory, bundled, old, new)
        self.directory = directory
        self.addresses = [f"{HOST}:{sentinel.port}" for sentinel in self.fleet.sentinels]
        self.sentinel_option = ("--sentinel", ",".join(self.addresses))
        self.password_file = directory / "password"
        self.password_file.touch(mode=0o600)
        self.password_file.write_text(PASSWORD)
        self.login = ("--server-password-file", self.password_file)

    @property
    def programs(self):
        """The version whose programs are tested."""
        return self.old

    def run(self):
        with HTTPServer((HOST, self.fleet.webhook_port), RejectingReceiver) as receiver:
            threading.Thread(target=receiver.serve_forever, daemon=True).start()
            try:
                super().run()
            finally:
                receiver.shutdown()

    def set_up(self):
        self.start_fleet(self.new)

    def steps(self):
        self.use_new_features()
        self.run_programs()

    def run_programs(self):
        self.run_queries()
        self.run_changes()
        self.run_relay()
        self.run_transparent_proxies(self.programs)
        self.run_archiver(self.programs, self.login)
        self.run_agent()

    def conclude(self):
        self.verify()

    def add_node(self, name, password=PASSWORD):
        self.fleet.others.append(Node(name, self.directory, password))
        return self.fleet.others[-1]

    def query(self, binary, *arguments):
        def answered():
            result = self.cli(*arguments, binary=binary, status=None)
            return "did not answer in time" not in result.stderr and result

        result = self.fleet.wait_for(f"an answer to {arguments}", answered)
        # A status exits with 1 while it lists a problem.
        accepted = (0, 1) if "status" in arguments else (0,)
        check(result.returncode in accepted and result.stdout, f"{self.label(binary)} {arguments}: {result.stderr}")
        return result.stdout

    def status(self, binary):
        return json.loads(self.query(binary, "status", "--json"))

    def expect_event(self, kind):
        """The status has only recent events, so the old version reads it after each feature."""
        print(f"  read the status after {kind}")
        self.fleet.wait_for(kind, lambda: any(event["kind"] == kind for event in self.status(self.new)["events"]))
        groups = {group["name"] for group in self.status(self.old)["groups"]}
        check(groups == set(self.fleet.groups), f"the old version lists the groups {groups}")

    def use_new_features(self):
        fleet = self.fleet
        fleet.wait_for("a user", lambda: fleet.master(GROUP).call("ACL", "SETUSER", "shop", "on", ">secret"))
        self.cli("config", "set", GROUP, "maxmemory", "1gb")
        self.expect_event("+shared-state")
        self.report_difference()
        self.crash_master()
        self.run_archiver(self.new, self.login)
        self.cli("upgrade", "hold")
        fleet.wait_for("a dead letter", lambda: self.status(self.new)["webhooks"][0]["dead"])
        self.use_cluster_and_durability()

    def use_cluster_and_durability(self):
        self.command("config", "set", GROUP, "durability", "sync-disk")
        self.expect_event("+durability")
        self.command("cluster", "move", CLUSTER, "--slots", "0-9", "--to", "shard-2")
        self.expect_event("+move-committed")
        self.back_up_and_restore(self.new)
        self.expect_event("+restore-done")
        self.run_transparent_proxies(self.new)
        self.degrade()

    def report_difference(self):
        fleet, sentinel = self.fleet, self.fleet.sentinels[0]
        group = next(group for group in fleet.status(sentinel)["groups"] if group["name"] == GROUP)
        report = {"epoch": group["epoch"], "different": [group["replicas"][0]["address"]], "unverified": []}
        fleet.wait_for("the report", lambda: sentinel.call("SENTINEL", "VERIFIED", GROUP, json.dumps(report)))
        self.expect_event("+data-differs")
        self.cli("verify", GROUP, *self.login)
        self.expect_event("-data-differs")

    def degrade(self):
        master = self.fleet.master(GROUP)
        replicas = [server for server in self.fleet.groups[GROUP] if server is not master]
        for replica in replicas:
            replica.kill()
        self.expect_event("+degraded")
        self.expect_event("+problem")
        for replica in replicas:
            replica.start(self.new)
        self.verify()

    def back_up_and_restore(self, binary):
        """Uses the cluster, because a restore of the group would remove confirmed writes."""
        print(f"  back up and restore with the {self.label(binary)} command line")
        fleet, file = self.fleet, self.directory / f"{self.label(binary)}.tar"
        fleet.wait_for("a write", lambda: fleet.master("shard-1").call("SET", "b", file.name))
        fleet.wait_for("replication", lambda: all(server.call("DBSIZE") for server in fleet.groups["shard-1"]))
        self.cli("backup", CLUSTER, "--output", file, *self.login, binary=binary)
        fleet.wait_for("a write", lambda: fleet.master("shard-1").call("SET", "b", "changed"))
        self.cli("restore", CLUSTER, file, "--yes", *self.login, binary=binary)
        self.verify()
        check(fleet.master("shard-1").call("GETDEL", "b") == file.name, "the key was not restored")

    def run_queries(self):
        queries = [*QUERIES, ("incident", min(self.incidents))]
        print(f"  run {len(queries)} queries with the {self.label(self.programs)} command line")
        for query in queries:
            self.query(self.programs, *query)

    def run_changes(self):
        self.cli("pause", GROUP, binary=self.programs)
        self.cli("resume", GROUP, binary=self.programs)
        self.switch_over()
        self.back_up_and_restore(self.programs)
        self.cli("cluster", "move", CLUSTER, "--slots", "0-9", "--to", "shard-1", binary=self.programs)
        self.cli("verify", GROUP, *self.login, binary=self.programs)
        self.cli("config", "set", GROUP, "maxmemory", "2gb", binary=self.programs)

    def switch_over(self):
        print(f"  switch over with the {self.label(self.programs)} command line")
        master = self.fleet.master(GROUP)
        self.cli("failover", GROUP, *SWITCHOVER_TIMEOUT, binary=self.programs)
        self.verify()
        check(self.fleet.master(GROUP) is not master, "the switchover did not move the master")

    def start_proxy(self, binary, name, *options):
        proxy = self.add_node(f"proxy-{len(self.fleet.others)}")
        proxy.arguments = ["proxy", name, "--listen", f"{HOST}:{proxy.port}", *self.sentinel_option, *options]
        proxy.start(binary)
        self.fleet.wait_for(proxy.name, lambda: proxy.call("PING"))
        return proxy

    def run_relay(self, *login):
        print(f"  run the {self.label(self.programs)} relay")
        proxy = self.start_proxy(self.programs, GROUP, *login)
        self.switch_over()
        self.fleet.wait_for("a write through the relay", lambda: proxy.call("SET", "relayed", "yes"))
        check(self.fleet.master(GROUP).call("GET", "relayed") == "yes", "the relay wrote to another server")
        proxy.stop()

    def run_transparent_proxies(self, binary, *login):
        print(f"  run the {self.label(binary)} transparent proxy")
        for name, change in ((GROUP, self.crash_master), (CLUSTER, self.move_counter)):
            proxy = self.start_proxy(binary, name, "--mode", "transparent", "--wait", "50", *login)
            counter = Counter(proxy.port, f"{{a}}:{proxy.name}")
            counter.start()
            counter.verify_progress(self.fleet)
            change()
            counter.verify_progress(self.fleet)
            counter.stopping.set()
            counter.join()
            proxy.stop()

    def move_counter(self):
        slot = self.fleet.master("shard-2").call("CLUSTER", "KEYSLOT", "a")
        for shard in ("shard-1", "shard-2"):
            self.cli("cluster", "move", CLUSTER, "--slots", str(slot), "--to", shard)

    def run_archiver(self, binary, login):
        """Returns the archive's URL."""
        print(f"  run the {self.label(binary)} archiver")
        fleet, archiver = self.fleet, self.add_node(f"{self.label(binary)}-archiver")
        url, export = (archiver.directory.as_uri(), archiver.directory.with_suffix(".rdb"))
        archiver.arguments = ["archive", "run", GROUP, "--to", url, *self.sentinel_option, *login]
        archiver.start(binary)

        def is_recording():
            archives = self.status(self.new).get("archives", [])
            return any(archiver.name in archive["destination"] and archive["state"] == "ok" for archive in archives)

        def has_the_write():
            command = [self.new, "archive", "export", url, "--output", export, "--force"]
            subprocess.run(command, capture_output=True, timeout=DEADLINE_SECONDS, check=False)
            return export.exists() and archiver.name.encode() in export.read_bytes()

        fleet.wait_for("the archiver's report", is_recording)
        self.switch_over()
        fleet.wait_for("a write", lambda: fleet.master(GROUP).call("SET", "archived", archiver.name))
        fleet.wait_for("the write in the archive", has_the_write)
        archiver.stop()
        return url

    def run_agent(self, server_options=(), login=None):
        print(f"  run the {self.label(self.programs)} agent")
        fleet, server, agent = (self.fleet, self.add_node("stock-server", None), self.add_node("agent"))
        server.arguments = ["--bind", HOST, "--port", str(server.port), "--dir", server.directory, *server_options]
        server.start("redis-server")
        address, config = f"{HOST}:{server.port}", agent.directory / "agent.yaml"
        self.cli("group", "add", STOCK_GROUP, address, "--timeout", str(DEADLINE_SECONDS))
        settings = {"group": STOCK_GROUP, "server": address, "sentinels": self.addresses}
        config.write_text(json.dumps(settings | (login or {})))
        agent.arguments = ["agent", "--config", config]
        agent.start(self.programs)

        def holds_writes():
            with contextlib.closing(connect(server.port)) as writer:
                writer.send("SET", "key", "held")
                return server.info()["blocked_clients"] != "0"

        for sentinel in fleet.sentinels:
            sentinel.process.send_signal(signal.SIGSTOP)
        fleet.wait_for("the agent to pause writes", holds_writes)
        for sentinel in fleet.sentinels:
            sentinel.process.send_signal(signal.SIGCONT)
        fleet.wait_for("the agent to allow writes", lambda: server.call("SET", "key", "allowed"))
        agent.stop()


class NewPrograms(ReleasedPrograms):
    """The new programs on an old fleet, which is how an upgrade begins."""

    @property
    def programs(self):
        return self.new

    def set_up(self):
        self.start_fleet(self.old)
        self.crash_master()

    def steps(self):
        self.compare_exit_statuses()
        self.back_up_shared_user()
        self.command("config", "set", GROUP, "durability", "sync-disk")
        self.cli("cluster", "move", CLUSTER, "--slots", "0-9", "--to", "shard-2")
        self.cli("upgrade", "hold")
        self.run_programs()
        self.cli("group", "remove", STOCK_GROUP, "--yes")
        self.cli("upgrade", "confirm")

    def compare_exit_statuses(self):
        """Scripts wait for these commands, and the fleet has not changed when the program is replaced."""
        for query in (("status",), ("config", "diff"), ("rotate", "status")):

            def is_same(query=query):
                old, new = (self.cli(*query, binary=binary, status=None) for binary in (self.old, self.new))
                if old.returncode != new.returncode:
                    raise ReplyError(f"{new.returncode} instead of {old.returncode}: {new.stdout}{new.stderr}")
                return True

            self.fleet.wait_for(f"the old exit status of {query}", is_same)

    def back_up_shared_user(self):
        """The cluster keeps its user for the backup and the restore that follow."""
        print("  back up a group that has a shared user")
        fleet, file = self.fleet, self.directory / "group.rdb"
        for group in (GROUP, "shard-1"):
            fleet.wait_for("a user", lambda group=group: fleet.master(group).call("ACL", "SETUSER", "shop", "on", ">pw"))
        self.cli("backup", GROUP, "--output", file, *self.login)
        # The old version must be able to restore it if the upgrade is abandoned.
        result = subprocess.run([self.old, "backup", "--verify", file, "--json"], capture_output=True, check=False)
        check(result.returncode == 0 and json.loads(result.stdout)["keys"], f"the old version reads {result}")

    def run_archiver(self, binary, login):
        url = super().run_archiver(binary, login)
        archived = self.fleet.master(GROUP).call("GETDEL", "archived")
        self.cli("restore", GROUP, url, "--match", "archived", "--yes", *login)
        check(self.fleet.master(GROUP).call("GET", "archived") == archived, "the archived key was not restored")
        return url
