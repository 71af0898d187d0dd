"""Debian's Redis under Redis Sentinel, moved onto bundled servers by docs/migration.md, and then given proxies, an archive and `sync`."""

from tests.lab.install import migration as guide
from tests.lab.soak import redis_sentinel
from tests.lab.soak.bundled import ENABLE_DRILLS, Bundled
from tests.lab.soak.model import Logins, User

BUNDLED_PORT = 6380
TLS_DIRECTORY = "/etc/redis/tls"
# What the old servers have. The checks after each step look for it on the new ones.
OLD_LIST, OLD_ITEMS = "list:redis", [f"item-{number}" for number in range(100)]
OLD_USER_NAME, OLD_USER = "shop", User("old-shop-password", "~shop:*", is_shared=False)
OLD_SETTINGS = {"maxmemory-samples": "4", "notify-keyspace-events": "gE"}


class Migrated(Bundled):
    is_synchronous = True
    # It has no `init --from-sentinel`.
    starts_with_previous_release = False

    def install(self) -> None:
        migration = self._start_redis()
        with migration.writing() as application:
            migration.once(guide.WRITE_FOLDERS)
            migration.replace_sentinels(application)
            migration.once(guide.ADD_SERVERS)
            migration.on_each_host(guide.INSTALL)
            migration.move_data(application)
            migration.finish(application)
            self.site.server_port = BUNDLED_PORT
            with application.outage():
                self._add_options()
        # `vedette certs` and `vedette host` find the CA there.
        self.site.operator.run("mv old-certificates/ca vedette-fleet")

    def _start_redis(self) -> guide.Migration:
        site, model = self.site, self.site.model
        site.operator.run(site.adapt("vedette certs --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --dir old-certificates"))
        for host in site.hosts:
            site.operator.run(f"scp -r old-certificates/{host.address}/tls {host.address}:")
            host.run(f"mv tls {TLS_DIRECTORY}; chown -R redis {TLS_DIRECTORY}")
        site.logins = Logins("old-data-password", "old-sentinel-password", site.operator.read(f"{TLS_DIRECTORY}/ca.crt"))
        lines = [f"user {OLD_USER_NAME} on >{OLD_USER.password} {OLD_USER.keys} +@read +@write", *map(" ".join, OLD_SETTINGS.items())]
        migration = redis_sentinel.start(site, TLS_DIRECTORY, "".join(f"{line}\n" for line in lines))
        site.call(site.operator, "RPUSH", OLD_LIST, *OLD_ITEMS)
        model.lists[OLD_LIST], model.users[OLD_USER_NAME] = OLD_ITEMS, OLD_USER
        model.file_settings |= OLD_SETTINGS
        return migration

    def _add_options(self) -> None:
        """Follows "Changing the options" in docs/install.md."""
        site = self.site
        del self.options["--tls"]
        self.options["--durability"] = "sync"
        site.operator.run(self.init_command())
        self.install_folders()
        for host in site.hosts:
            host.run(f"echo {ENABLE_DRILLS} >> {self.server_file}")
        site.operator.run("sudo vedette config apply")
        self.restart_hosts()
        self.install_folders()
