"""The fleets that are upgraded: their configuration, and queries about their state."""

import contextlib
import json
import time
from pathlib import Path

from tests.lab.fleet import GROUP, Fleet
from tests.lab.machines import Loopback
from tests.lab.resp import ReplyError, pairs
from tests.lab.upgrade.node import DEADLINE_SECONDS, HOST, CheckFailed, Node

CLUSTER = "mycluster"
# Sentinels get it through SENTINEL SET only, so they can log in only while the sealed copy opens.
PASSWORD = "upgrade-test-password"


def webhook_settings(port: int, event: str) -> dict:
    return {"webhooks": [{"name": "hook", "url": f"http://{HOST}:{port}/", "events": [event], "allow-private": True}]}


class UpgradeFleet(Fleet):
    """Its machines are `Node`s, each of which can run another version."""

    password = PASSWORD

    def __init__(self, directory, bundled):
        super().__init__(Loopback(directory), "vedette" if bundled else "vedette+redis")
        # Proxies, agents and other processes that a scenario adds.
        self.others = []
        self.configure()

    def add_machines(self):
        directory = self.lab.dir
        groups = {group: [Node(f"{group}-server-{n}", directory, PASSWORD) for n in (1, 2, 3)] for group in self.group_names}
        return groups, [Node(f"sentinel-{n}", directory) for n in (1, 2, 3)]

    def configure(self):
        for server in self.data:
            self.data_config(server)
            server.arguments = [*(["server"] if self.bundled else []), Path(self.conf(server))]
        for sentinel in self.sentinels:
            self.sentinel_config(sentinel)
            sentinel.arguments = ["sentinel", "--config", Path(self.conf(sentinel))]

    def conf(self, machine):
        return str(machine.directory / "redis.conf") if machine in self.data else super().conf(machine)

    def server_directives(self, server):
        return [*super().server_directives(server), "appendonly yes", "repl-diskless-sync-delay 0"]

    def sentinel_settings(self, sentinel):
        return super().sentinel_settings(sentinel) | {
            "dir": sentinel.dir,
            "cluster-secret-file": self.write_cluster_secret(),
            # Long enough that a busy machine does not change the leader in the middle of a step.
            "raft": {"election-milliseconds-min": 2000, "election-milliseconds-max": 4000},
        }

    def group_settings(self, name):
        """The scenarios set the rest while the sentinels run."""
        return {key: value for key, value in super().group_settings(name).items() if key not in ("auth-pass-file", "down-after-milliseconds")}

    def group_of(self, _key):
        return GROUP

    def start_all(self, binary):
        for server in self.data:
            server.start(binary if self.bundled else "redis-server")
        for sentinel in self.sentinels:
            sentinel.start(binary)

    def stop_all(self):
        masters = [self.master(group) for group in self.groups]
        for node in [*self.sentinels, *masters, *(server for server in self.data if server not in masters)]:
            node.stop()

    def kill_all(self):
        for node in self.sentinels + self.data + self.others:
            node.kill()

    def wait_for(self, description, condition):
        """Polls until `condition` is true. Fails at once if a process exits by itself."""
        deadline, last_error = time.monotonic() + DEADLINE_SECONDS, None
        while time.monotonic() < deadline:
            for node in self.sentinels + self.data + self.others:
                node.check_running()
            try:
                if result := condition():
                    return result
            except (OSError, ReplyError) as error:
                last_error = error
            time.sleep(0.1)
        raise CheckFailed(f"timed out waiting for {description} (last error: {last_error})")

    def master(self, group, sentinel=None):
        if sentinel is None:
            # On a busy machine, a sentinel may briefly lack quorum contact at any time.
            return self.wait_for(f"the master of {group}", lambda: self.master(group, self.sentinels[0]))
        reply = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", group)
        if reply is None:
            raise ReplyError("no master is known")
        return next(server for server in self.data if server.port == int(reply[1]))

    def wait_for_leader(self, candidates):
        def leader():
            return next((node for node in candidates if node.info()["raft_role"] == "leader"), None)

        return self.wait_for("a leader", leader)

    def is_healthy(self):
        return all(self.is_group_healthy(group) for group in self.groups)

    def is_group_healthy(self, name):
        master, replica_count = self.master(name), len(self.groups[name]) - 1
        for sentinel in self.sentinels:
            status = self.status(sentinel)
            group = next((group for group in status["groups"] if group["name"] == name), None)
            if not status["fresh"] or not group:
                return False
            synced = [r for r in group["replicas"] if r["in_sync_set"] and r["link_up"] and r["reachable"]]
            if group["failover"] or len(synced) != replica_count or not all(p["connected"] for p in status["peers"]):
                return False
            if self.master(name, sentinel) is not master:
                return False
        # The sentinels' view can predate a restart, so the servers are asked as well.
        seen = {replica["run_id"] for replica in synced}
        replicas = [server.info() for server in self.groups[name] if server is not master]
        return all(info.get("master_link_status") == "up" and info["run_id"] in seen for info in replicas)

    def status(self, sentinel):
        return json.loads(sentinel.call("SENTINEL", "STATUS"))

    def settings(self, sentinel, group):
        """Retries, because a sentinel that briefly lacks quorum contact answers NOQUORUM."""
        return pairs(self.wait_for(f"the settings of {group}", lambda: sentinel.call("SENTINEL", "MASTER", group)))

    def incidents(self, sentinel):
        return {incident["id"]: incident for incident in json.loads(sentinel.call("SENTINEL", "INCIDENTS"))}

    def feature_level(self, sentinel):
        return self.status(sentinel).get("feature_level")

    def log_version(self, sentinel):
        peers = [pairs(peer) for peer in sentinel.call("SENTINEL", "PEERS")]
        return next(int(peer["log-version"]) for peer in peers if peer["myself"] == "yes")


class SyncFleet(UpgradeFleet):
    directives = ("require-supervision yes",)
    durability = "sync"

    def is_healthy(self):
        if not super().is_healthy():
            return False
        reports = [self.status(sentinel)["groups"][0].get("durability") for sentinel in self.sentinels]
        in_force = all(report and report["mode"] == "sync" and not report["degraded"] for report in reports)
        return in_force and self.master(GROUP).info().get("vedette_durability") == "sync"


class ClusterFleet(UpgradeFleet):
    group_names = ("shard-1", "shard-2")
    directives = ("cluster-enabled yes",)

    def monitored(self):
        return super().monitored() | {"clusters": [{"name": CLUSTER, "shards": ClusterFleet.group_names}]}

    def group_of(self, key):
        """Uses the slot map of the first server that has one, as a cluster client does."""
        groups = {server.port: group for group, servers in self.groups.items() for server in servers}
        for server in self.data:
            with contextlib.suppress(OSError, ReplyError):
                slot = server.call("CLUSTER", "KEYSLOT", key)
                for first, last, master, *_ in server.call("CLUSTER", "SLOTS"):
                    if first <= slot <= last:
                        return groups[master[1]]
        raise ReplyError(f"no server knows the shard of {key}")

    def is_healthy(self):
        reports = (self.status(sentinel).get("clusters") for sentinel in self.sentinels)
        return super().is_healthy() and all(r and r[0]["serving"] and r[0]["converged"] for r in reports)
