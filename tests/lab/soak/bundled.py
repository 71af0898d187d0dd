"""An installation from `vedette init`, and the parts of the procedures that depend on the kind of server."""

import random

from tests.lab.hosts import Host, blocks, wait_until
from tests.lab.install import steps as hosts
from tests.lab.soak import machine, pager
from tests.lab.soak.deployment import POLL_S, Site, replaced
from tests.lab.soak.model import REPLICATION_USER, Logins

ARCHIVE = "/mnt/shared/archive"


def read_logins(host: Host) -> Logins:
    passwords = (host.read(f"/etc/vedette/secrets/{name}.pass").strip() for name in ("data", "sentinel"))
    return Logins(*passwords, host.read("/etc/vedette/tls/ca.crt"))


def add_alertmanager(site: Site) -> None:
    page = "docs/alerts.md"
    entry = replaced(blocks(page, "Alertmanager", "yaml")[0], "10.0.0.9:9093", pager.ADDRESS)
    for host in site.hosts:
        host.run(f"cat >> /etc/vedette/sentinel-{host.number}.yaml", stdin=entry)
        host.run(replaced(blocks(page, "Add a webhook")[0], "1", str(host.number)))
        wait_until("every sentinel is up", lambda h=host: h.attempt("vedette peer list").stdout.count(" up ") == 3, interval=POLL_S)


class Bundled:
    is_stock = False
    server_unit = "vedette-server@6379"

    def __init__(self, site: Site, is_synchronous: bool = False) -> None:
        self.site, self.is_synchronous = site, is_synchronous

    def install(self) -> None:
        site, page = self.site, "docs/install.md"
        init, copy = blocks(page, "1. Generate the files")[0].splitlines()
        site.operator.run(f"{init} --proxy --archive file://{ARCHIVE}" + " --durability sync" * self.is_synchronous)
        # docs/drills.md asks for this line.
        site.operator.run("echo enable-drill-command yes | tee -a vedette-fleet/*/server-6379.conf")
        site.operator.run(copy)
        for host in site.hosts:
            host.run(replaced(blocks(page, "3. Start the hosts")[0], "10.0.0.1", host.address))
        site.logins = read_logins(site.operator)

    def change_user(self, chance: random.Random, *words: str) -> None:
        self.site.call(chance.choice(self.site.hosts), "ACL", *words)

    def use_replication_user(self, host: Host) -> None:
        host.run(f"echo masteruser {REPLICATION_USER} >> /etc/vedette/server-6379.conf")
        self.site.call(host, "CONFIG", "SET", "masteruser", REPLICATION_USER)

    def rotate(self, block: str, *server_command: str) -> None:
        """Runs a step of docs/rotation.md on every host. Only stock servers need the command."""
        for host in self.site.hosts:
            host.run(block)

    def power_on(self, host: Host) -> None:
        """Starts a host after a power cut."""
        host.power_on()

    def boot(self, number: int) -> Host:
        host = self.site.fleet.boot(number)
        machine.prepare(host, "vedette")
        return host

    def join(self, output: str, new: Host) -> str:
        """Follows the output of `vedette host add` or `replace`, and returns that of the install script."""
        return str(hosts.install(self.site.fleet, self.site.operator, output, new))
