"""Gives a fleet of one release a history, stops it, and packs its directory."""

import json
import subprocess
import tarfile
from pathlib import Path

from tests.lab.upgrade.fleet import CLUSTER, GROUP, PASSWORD
from tests.lab.upgrade.node import Node, check, connect
from tests.lab.upgrade.samples import NEVER_MS
from tests.lab.upgrade.scenarios import SETTINGS
from tests.lab.upgrade.stored_fleet import ADDRESS, Json, StoredFleet

# The first feature levels with these features.
CLUSTERS_AND_BACKUPS = 7
SHARED_STATE_AND_ARCHIVES = 8
USERS = {
    "shop": ("on", ">shop-password", "~shop:*", "&orders", "+@read", "+set"),
    "former": ("off", ">former-password", "%R~*", "+get"),
}
DATA_SETTINGS = {"maxmemory": "1073741824", "maxmemory-policy": "volatile-ttl"}
# The slots of these tags are 3300, which moves, 7365 and 15495.
TAGS = ("b", "c", "a")
# The sentinels store this URL, so it must not depend on the directory.
ARCHIVE_URL = "file:///proc/self/cwd/archive"


class Recorder:
    def __init__(self, directory: Path, binary: Path, level: int) -> None:
        self.directory, self.binary, self.level = directory, binary, level
        self.fleet = StoredFleet(directory, has_cluster=level >= CLUSTERS_AND_BACKUPS)

    def record(self) -> Json:
        """Returns what the release reported before it stopped."""
        fleet = self.fleet
        try:
            self.write_configuration()
            self.start()
            self.change_settings()
            self.write_keys("first")
            backups = self.back_up()
            archives = self.start_archivers()
            self.fail_over()
            if CLUSTER in fleet.data_sets:
                fleet.cli(self.binary, "cluster", "move", CLUSTER, "--slots", "3000-3999", "--to", "shard-2", *fleet.login[:2])
            fleet.wait_until_settled()
            # The servers then have a snapshot and a log after it.
            self.rewrite_logs()
            self.write_keys("second")
            self.stop_archivers()
            report = fleet.report()
            check(report["incidents"], "the failover left no incident")
            fleet.stop_all()
            for config in self.directory.glob("*.conf"):
                # CONFIG REWRITE makes `dir` absolute.
                config.write_text(config.read_text().replace(f"{self.directory}/", ""))
        finally:
            fleet.kill_all()
        return {"feature-level": self.level, "report": report, "backups": backups, "archives": archives}

    def write_file(self, name: str, text: str) -> None:
        (self.directory / name).touch(mode=0o600)
        (self.directory / name).write_text(text + "\n")

    def write_configuration(self) -> None:
        fleet = self.fleet
        self.write_file("data.pass", PASSWORD)
        self.write_file("cluster.secret", "stopped-fleet-cluster-secret")
        for group, servers in fleet.groups.items():
            for server in servers:
                lines = [f"port {server.port}", f"bind {ADDRESS}", f"replica-announce-ip {ADDRESS}", f"dir {server.name}"]
                lines += ["appendonly yes", "repl-diskless-sync-delay 0", f"requirepass {PASSWORD}", f"masterauth {PASSWORD}"]
                lines += [] if group == GROUP else ["cluster-enabled yes"]
                lines += [] if server is servers[0] else [f"replicaof {ADDRESS} {servers[0].port}"]
                self.write_file(f"{server.name}.conf", "\n".join(lines))
        masters = [
            {"name": group, "address": f"{ADDRESS}:{servers[0].port}", "quorum": 2} for group, servers in fleet.groups.items()
        ]
        shared = {
            "bind": ADDRESS,
            "cluster-secret-file": "cluster.secret",
            "peers": [{"id": n, "address": f"{ADDRESS}:{node.port}"} for n, node in enumerate(fleet.sentinels, 1)],
            "raft": {"election-milliseconds-min": 2000, "election-milliseconds-max": 4000},
            "masters": masters,
        }
        if CLUSTER in fleet.data_sets:
            shared["clusters"] = [{"name": CLUSTER, "shards": fleet.data_sets[CLUSTER]}]
        for number, sentinel in enumerate(fleet.sentinels, 1):
            own = {"id": number, "port": sentinel.port, "dir": sentinel.name}
            self.write_file(f"{sentinel.name}.yaml", json.dumps(own | shared, indent=2))

    def set_option(self, group: str, name: str, value: str) -> None:
        self.fleet.wait_for(f"SET {name}", lambda: self.fleet.sentinels[0].call("SENTINEL", "SET", group, name, value))

    def start(self) -> None:
        fleet, first = self.fleet, self.fleet.sentinels[0]
        fleet.start_all(self.binary)
        # The first release reports no level.
        fleet.wait_for(f"feature level {self.level}", lambda: (fleet.feature_level(first) or 5) == self.level)
        for group in fleet.groups:
            # Only the sealed copy in the log lets the sentinels log in.
            self.set_option(group, "auth-pass", PASSWORD)
        fleet.wait_until_settled()

    def change_settings(self) -> None:
        fleet = self.fleet
        for group in fleet.groups:
            for name, value in SETTINGS.items():
                self.set_option(group, name, value)
        if self.level >= CLUSTERS_AND_BACKUPS:
            self.set_option(GROUP, "durability", "sync-disk")
        if self.level < SHARED_STATE_AND_ARCHIVES:
            for server in fleet.data:
                self.add_users(server)
                for name, value in DATA_SETTINGS.items():
                    server.call("CONFIG", "SET", name, value)
                server.call("CONFIG", "REWRITE")
            return
        for data_set, groups in fleet.data_sets.items():
            self.add_users(fleet.master(groups[0]))
            for name, value in DATA_SETTINGS.items():
                fleet.cli(self.binary, "config", "set", data_set, name, value, *fleet.login[:2])

    def add_users(self, server: Node) -> None:
        for name, rules in USERS.items():
            self.fleet.wait_for(f"the user {name}", lambda name=name, rules=rules: server.call("ACL", "SETUSER", name, *rules))

    def write_keys(self, prefix: str) -> None:
        fleet = self.fleet
        fleet.wait_until_settled()
        library = f"#!lua name={prefix}\nredis.register_function('{prefix}', function() return 1 end)"
        for group in fleet.groups:
            fleet.wait_for("a write", lambda group=group: fleet.master(group).call("FUNCTION", "LOAD", "REPLACE", library))
        master = fleet.master(GROUP)
        self.write_samples(master, prefix)
        other_database = connect(master.port, PASSWORD, ADDRESS)
        other_database.call("SELECT", 3)
        other_database.call("SET", prefix, "in another database")
        other_database.close()
        for tag in TAGS if CLUSTER in fleet.data_sets else ():
            self.write_samples(self.owner(tag), f"{{{tag}}}:{prefix}")
        fleet.wait_until_settled()

    def owner(self, tag: str) -> Node:
        any_master = self.fleet.master("shard-1")
        slot = any_master.call("CLUSTER", "KEYSLOT", tag)
        port = next(master[1] for first, last, master, *_ in any_master.call("CLUSTER", "SLOTS") if first <= slot <= last)
        return next(server for server in self.fleet.data if server.port == port)

    def write_samples(self, master: Node, prefix: str) -> None:
        master.call("SET", f"{prefix}:string", "binary \x00\xff", "PXAT", NEVER_MS)
        master.call("RPUSH", f"{prefix}:list", "b", "a", 1)
        master.call("SADD", f"{prefix}:set", "a", "b", 1)
        master.call("ZADD", f"{prefix}:sorted-set", 1.5, "a", -2, "b")
        master.call("HSET", f"{prefix}:hash", "a", 1, "b", "two")
        master.call("XADD", f"{prefix}:stream", "1-1", "a", 1)
        master.call("XGROUP", "CREATE", f"{prefix}:stream", "workers", 0)
        master.call("XREADGROUP", "GROUP", "workers", "worker", "STREAMS", f"{prefix}:stream", ">")
        if self.level >= CLUSTERS_AND_BACKUPS:
            master.call("HSET", f"{prefix}:expiring-field", "a", 1, "b", 2)
            master.call("HPEXPIREAT", f"{prefix}:expiring-field", NEVER_MS, "FIELDS", 1, "a")

    def back_up(self) -> Json:
        fleet = self.fleet
        files = {name: f"{name}.rdb" if name == GROUP else f"{name}.tar" for name in fleet.data_sets}
        if self.level < CLUSTERS_AND_BACKUPS:
            # The backup of that release's manual.
            master = fleet.master(GROUP)
            master.call("SAVE")
            (self.directory / files[GROUP]).write_bytes((master.directory / "dump.rdb").read_bytes())
        else:
            for name, file in files.items():
                fleet.cli(self.binary, "backup", name, "--output", file, *fleet.login)
        data = fleet.data_by_set()
        return {name: {"file": file, "data": data[name]} for name, file in files.items()}

    def start_archivers(self) -> list[str]:
        fleet = self.fleet
        if self.level < SHARED_STATE_AND_ARCHIVES:
            return []
        (self.directory / "archive").mkdir()
        for name in fleet.data_sets:
            archiver = fleet.node(f"archiver-{name}")
            archiver.arguments = ["archive", "run", name, "--to", ARCHIVE_URL, *fleet.login]
            archiver.start(self.binary)
            fleet.others.append(archiver)

        def are_recording() -> bool:
            states = [archive["state"] for archive in fleet.status(fleet.sentinels[0]).get("archives", [])]
            return states == ["ok"] * len(fleet.others)

        fleet.wait_for("the archivers", are_recording)
        return list(fleet.data_sets)

    def stop_archivers(self) -> None:
        """First waits until the release itself finds all keys in each archive."""
        fleet = self.fleet
        data = fleet.data_by_set()
        for name, archiver in zip(fleet.data_sets, fleet.others, strict=False):
            keys = sum(len(keys) for part, keys in data[name].items() if part != "functions")
            export = self.directory / "export"

            def is_complete(name: str = name, keys: int = keys, export: Path = export) -> bool:
                command = [self.binary, "archive", "export", ARCHIVE_URL, "--name", name, "--output", export, "--force"]
                if subprocess.run(command, cwd=self.directory, capture_output=True, check=False).returncode != 0:
                    return False
                return json.loads(fleet.cli(self.binary, "backup", "--verify", export.name, "--json"))["keys"] == keys

            fleet.wait_for(f"all keys in the archive of {name}", is_complete)
            export.unlink()
            archiver.stop()

    def fail_over(self) -> None:
        fleet = self.fleet
        master = fleet.master(GROUP)
        master.kill()
        fleet.wait_for("a new master", lambda: fleet.master(GROUP) is not master)
        master.start(self.binary)
        fleet.wait_until_settled()

    def rewrite_logs(self) -> None:
        for server in self.fleet.data:
            self.fleet.wait_for("a rewrite", lambda server=server: server.call("BGREWRITEAOF"))
        self.fleet.wait_for("the rewrites", lambda: not any(server.is_rewriting() for server in self.fleet.data))


def pack(directory: Path, file: Path) -> None:
    """Leaves out the logs, and the owner of each file."""
    members = [path for path in sorted(directory.rglob("*")) if path.suffix != ".log"]
    for path in filter(Path.is_file, members):
        check(bytes(directory) not in path.read_bytes(), f"{path} names the directory in which it was recorded")
    with tarfile.open(file, "w:xz", format=tarfile.GNU_FORMAT) as archive:
        for path in members:
            archive.add(path, str(path.relative_to(directory)), recursive=False, filter=without_owner)


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member
