"""From Debian's Redis, with sentinels that have no password, to bundled servers. Then a host is lost and replaced."""

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install import migration as guide
from tests.lab.install.rotation import Settings, change_data_password
from tests.lab.install.steps import finish, host_at, start_on
from tests.lab.programs import install_packages

SERVER = """bind HOST 127.0.0.1
requirepass "old-password"
masterauth "old-password"
include /etc/redis/tuning.conf
user shop on >shop-password ~shop:* +@read +@write
"""

install_packages(*guide.PACKAGES)
with SystemdFleet(spare=1) as fleet:
    first, second, third, fourth = fleet.machines
    migration = guide.Migration(fleet, Settings("old-password", "", None), "--open-lookups")
    for host in fleet.hosts:
        host.write("/etc/redis/tuning.conf", "maxmemory 200mb\nnotify-keyspace-events Ex\n")
    migration.start_redis(SERVER, 'sentinel auth-pass mymaster "old-password"\n')
    migration.once(guide.WRITE_FOLDERS)

    print("The master changes after the folders were written.")
    wait_until("Redis Sentinel starts a failover", lambda: first.run("redis-cli -p 26379 SENTINEL FAILOVER mymaster") == "OK\n")

    def master() -> str:
        return str(migration.ask_sentinel(first, "GET-MASTER-ADDR-BY-NAME", "mymaster")[0])

    wait_until("a replica is the master", lambda: master() != first.address)
    moved = master()
    migration.wait_for_redis_sentinel(host_at(fleet, moved))

    with migration.writing() as application:
        migration.replace_sentinels(application)
        assert master() == moved
        migration.assert_unchanged(guide.WRITE_FOLDERS)
        with application.outage():
            outputs = finish(start_on(fleet.hosts, "vedette host restart"))
        assert all("restarted redis-server.service" in output for output in outputs.values())

        migration.once(guide.ADD_SERVERS)
        migration.on_each_host(guide.INSTALL)
        migration.assert_unchanged(guide.ADD_SERVERS)
        migration.move_data(application)
        migration.rehearse_rollback(application)
        migration.give_up(application)
        migration.on_each_host(guide.INSTALL)
        migration.move_data(application)
        migration.finish(application)
        for host in fleet.hosts:
            host.run("rm -r /etc/redis")
        migration.assert_unchanged(guide.FINISH)

        change_data_password(fleet, application, port=6380)
        migration.settings = application.settings
        with application.outage():
            finish(start_on(fleet.hosts, "vedette host restart"))
        migration.replace_lost_master(application, fourth)
        for key, value in (("maxmemory", str(200 << 20)), ("notify-keyspace-events", "xE"), ("min-replicas-to-write", "0")):
            assert migration.call(fourth, 6380, "CONFIG", "GET", key) == [key, value]
        assert migration.call(fourth, 6380, "AUTH", "shop", "shop-password") == "OK"
