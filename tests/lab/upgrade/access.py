"""Upgrades a fleet whose servers have different users, and which has a group on a host outside the fleet."""

from tests.lab.upgrade.fleet import GROUP, PASSWORD, UpgradeFleet
from tests.lab.upgrade.node import Node
from tests.lab.upgrade.scenarios import Upgrade


class AccessFleet(UpgradeFleet):
    def __init__(self, directory, bundled):
        self.password_file = directory / "data.pass"
        self.password_file.touch(mode=0o600)
        self.password_file.write_text(PASSWORD)
        super().__init__(directory, bundled)

    def directives_of(self, server):
        rules = "+info +keys" if server is self.data[0] else "+keys +info"
        return [f"user worker on >leaked {rules}", "user revoked on >old"]

    def monitored(self):
        return super().monitored() | {"auth-pass-file": str(self.password_file)}


class Access(Upgrade):
    fleet_type = AccessFleet

    def shares_users(self):
        """A shared user would keep the old version from turning sharing off."""
        return False

    def steps(self):
        fleet = self.fleet
        first, second, _ = fleet.data
        self.restart_all(self.old)
        self.change(first, "DELUSER", "revoked")
        self.change(second, "SETUSER", "own", "on", ">secret")
        for server in fleet.data:
            server.call("CONFIG", "REWRITE")
        users = [{"worker"}, {"worker", "revoked", "own"}, {"worker", "revoked"}]
        self.await_users(users)
        self.add_group("stored", "127.0.0.2")

        self.command("upgrade", "hold")
        for sentinel in fleet.sentinels:
            self.upgrade(sentinel)
        print("  an old server shares a change under a new leader")
        self.change(first, "SETUSER", "early", "on", ">secret")
        self.upgrade_servers(GROUP)
        users = [own | {"early"} for own in users]
        self.await_users(users)
        self.change(fleet.master(GROUP), "DELUSER", "worker")
        self.add_group("added", "127.0.0.3")
        for binary in (self.old, self.new):
            self.restart_all(binary)
            self.await_users([own - {"worker"} for own in users])
            self.await_situations({"stored": "no-replicas", "added": "master-refuses-us"})
        self.command("upgrade", "confirm")

    def change(self, server, *arguments):
        self.fleet.wait_for(f"ACL {arguments}", lambda: server.call("ACL", *arguments) is not None)

    def await_users(self, expected):
        def users():
            return [set(server.call("ACL", "USERS")) - {"default"} for server in self.fleet.data]

        self.fleet.wait_for(f"the users {expected}", lambda: users() == expected)

    def add_group(self, name, ip):
        """The sentinels do not know the IPv6 form of a loopback address as one of their own."""
        fleet = self.fleet
        server = Node(name, fleet.password_file.parent, PASSWORD)
        server.arguments = ["--port", str(server.port), "--bind", ip, "--dir", server.directory]
        server.arguments += ["--save", "", "--requirepass", PASSWORD]
        fleet.others.append(server)
        server.start("redis-server")
        request = ("SENTINEL", "MONITOR", name, f"::ffff:{ip}", server.port, 2)
        fleet.wait_for(name, lambda: fleet.sentinels[0].call(*request))

    def await_situations(self, expected):
        def has_them(sentinel):
            found = {group["name"]: group["situation"] for group in self.fleet.status(sentinel)["groups"]}
            return expected.items() <= found.items()

        self.fleet.wait_for(f"the situations {expected}", lambda: all(map(has_them, self.fleet.sentinels)))
