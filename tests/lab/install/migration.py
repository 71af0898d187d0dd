"""Starts Debian's Redis and Redis Sentinel, and follows the blocks of docs/migration.md while a client writes."""

import contextlib
import time
from collections.abc import Iterator
from typing import Any

from tests.lab.hosts import Host, SystemdFleet, blocks, wait_until
from tests.lab.install.rotation import Application, Settings
from tests.lab.install.steps import assert_settled, cut_power, install, master_host
from tests.lab.resp import ReplyError

PAGE = "docs/migration.md"
PACKAGES = ("redis-server", "redis-sentinel")
WRITE_FOLDERS, CHECK_FILES, STOP_OLD_SENTINEL, START, VERIFY = blocks(PAGE, "Migrating from Redis Sentinel")
ADD_SERVERS, INSTALL, MIGRATE, STOP_OLD_SERVER, FINISH, APPLY = blocks(PAGE, "Moving data onto bundled servers")
ROLL_BACK, START_AGAIN, CANCEL, REMOVE_SERVER = blocks(PAGE, "Going back")
ALERT_DUE_SECONDS = 20


class Migration:
    """`options` stand in for the guide's `--open-lookups`."""

    def __init__(self, fleet: SystemdFleet, settings: Settings, options: str) -> None:
        self.fleet, self.settings, self.options = fleet, settings, options
        self.operator: Host = fleet.hosts[0]

    def call(self, host: Host, port: int, *words: str) -> Any:
        with contextlib.closing(self.settings.connect(host.address, port)) as connection:
            return connection.call(*words)

    def ask_sentinel(self, host: Host, *words: str) -> Any:
        return self.call(host, self.settings.sentinel_port, "SENTINEL", *words)

    def start_redis(self, server_lines: str, sentinel_lines: str) -> None:
        """Appends to Debian's files. In `server_lines`, HOST stands for each host's address."""
        for host in self.fleet.hosts:
            role = "" if host is self.operator else f"replicaof {self.operator.address} 6379\n"
            host.run("cat >> /etc/redis/redis.conf", stdin=server_lines.replace("HOST", host.address) + role)
            host.run(f"sed -i '/^sentinel /{{s/127.0.0.1/{self.operator.address}/; s/ 30000$/ 10000/}}' /etc/redis/sentinel.conf")
            host.run("cat >> /etc/redis/sentinel.conf", stdin=sentinel_lines)
            host.run("install -d -o redis -g redis /var/lib/redis /var/log/redis; systemctl enable --now redis-server redis-sentinel")
        self.wait_for_redis_sentinel(self.operator)
        for host in self.fleet.hosts:
            self.call(host, 6379, "CONFIG", "REWRITE")

    def wait_for_redis_sentinel(self, master: Host) -> None:
        def is_complete(host: Host) -> bool:
            fields = self.ask_sentinel(host, "MASTER", "mymaster")
            group = dict(zip(fields[::2], fields[1::2], strict=True))
            return [group[key] for key in ("ip", "flags", "num-slaves", "num-other-sentinels")] == [master.address, "master", "2", "2"]

        def is_healthy() -> bool:
            with contextlib.suppress(OSError, ReplyError):
                return all(map(is_complete, self.fleet.hosts)) and self.call(master, 6379, "INFO").count("state=online") == 2
            return False

        wait_until("Redis Sentinel knows the whole group", is_healthy)

    def once(self, block: str) -> str:
        return str(self.operator.run(block.replace("--open-lookups", self.options), seconds=400))

    def on_each_host(self, block: str) -> list[str]:
        return [host.run(block.replace("10.0.0.1", host.address)) for host in self.fleet.hosts]

    def assert_unchanged(self, block: str) -> None:
        assert "Nothing changed in vedette-fleet." in self.once(block)
        assert all("Nothing changed on this host." in output for output in self.on_each_host(INSTALL))

    def replace_sentinels(self, application: Application) -> None:
        """Expects the folders on the hosts."""
        self.on_each_host(CHECK_FILES)
        refusal = self.operator.attempt(START)
        assert refusal.returncode == 1 and "on ALL hosts" in refusal.stderr, refusal
        with application.outage():
            self.on_each_host(STOP_OLD_SENTINEL)
            self.on_each_host(START)
            # Until a try has succeeded, the status may list `starts-as-replica`.
            is_written = "grep -x 'replicaof 127.0.0.1 1' /etc/redis/redis.conf"
            wait_until("the master would start as a replica", lambda: any(host.succeeds(is_written) for host in self.fleet.hosts))
        assert self.once(VERIFY).startswith("Healthy")

    def move_data(self, application: Application) -> None:
        # A switchover closes the clients' connections.
        with application.outage():
            self.once(MIGRATE)
        assert self.ask_sentinel(self.operator, "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == "6380"

    def rehearse_rollback(self, application: Application) -> None:
        """The application uses WAIT. Ends on the bundled servers again."""

        def alerts() -> list[str]:
            return [line for line in self.operator.journal(20000).splitlines() if "+problem" in line]

        earlier = alerts()
        with application.outage():
            output = self.once(ROLL_BACK)
        master = master_host(self.fleet)
        assert f"Shut down and removed: {master.address}:6380." in output, output
        time.sleep(ALERT_DUE_SECONDS)
        assert self.once("vedette status").startswith("Healthy")
        assert alerts() == earlier, alerts()
        master.run(START_AGAIN)
        self.move_data(application)

    def give_up(self, application: Application) -> None:
        with application.outage():
            self.once(ROLL_BACK)
            self.once(CANCEL)
            self.on_each_host(REMOVE_SERVER)
        assert self.ask_sentinel(self.operator, "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == "6379"

    def finish(self, application: Application) -> None:
        self.on_each_host(STOP_OLD_SERVER)
        self.once(FINISH)
        assert all("vedette config apply" in output for output in self.on_each_host(INSTALL))
        self.once(APPLY)
        application.check()
        assert self.operator.run("vedette config get mymaster host-timeout-milliseconds") == "1000\n"
        assert_settled(self.fleet, voters=3)
        assert not any(host.succeeds("grep -r ':6379' /etc/vedette") for host in self.fleet.hosts)

    def replace_lost_master(self, application: Application, new: Host, options: str = "") -> None:
        lost = master_host(self.fleet)
        survivor = next(host for host in self.fleet.hosts if host is not lost)
        if survivor is not self.operator:
            self.operator.run(f"scp -r vedette-fleet {survivor.address}:")
        self.operator = survivor
        with application.outage():
            cut_power(self.fleet, lost)
            install(self.fleet, survivor, survivor.run(f"vedette host replace {lost.address} {new.address} {options}"), new)
        assert_settled(self.fleet, voters=3)

    @contextlib.contextmanager
    def writing(self) -> Iterator[Application]:
        with Application(self.fleet, settings=self.settings) as application:
            yield application
