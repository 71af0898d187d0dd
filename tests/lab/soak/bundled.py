"""An installation from `vedette init`, and the parts of the procedures that depend on the kind of server."""

import random

from tests.lab.hosts import Host, blocks, wait_until
from tests.lab.install import steps as hosts
from tests.lab.soak import machine, pager
from tests.lab.soak.deployment import POLL_S, Site, replaced
from tests.lab.soak.model import REPLICATION_USER, Logins

ARCHIVE = "/mnt/shared/archive"
# docs/drills.md asks for this line.
ENABLE_DRILLS = "enable-drill-command yes"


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
    is_synchronous = False
    starts_with_previous_release = True

    def __init__(self, site: Site) -> None:
        self.site = site
        # What `vedette init` gets besides the hosts.
        self.options = {"--tls": "", "--proxy": "", "--archive": f"file://{ARCHIVE}"}

    @property
    def server_unit(self) -> str:
        return f"vedette-server@{self.site.server_port}"

    @property
    def server_file(self) -> str:
        return f"/etc/vedette/server-{self.site.server_port}.conf"

    def init_command(self) -> str:
        options = (f"{name} {value}".strip() for name, value in self.options.items())
        return f"vedette init --hosts {','.join(host.address for host in self.site.hosts)} {' '.join(options)}"

    def install_folders(self) -> list[str]:
        """Copies each host's folder, runs their scripts at once, and returns the output of each."""
        site, page = self.site, "docs/install.md"
        site.operator.run(site.adapt(blocks(page, "1. Generate the files")[0].splitlines()[1]))
        running = {}
        for host in site.hosts:
            running |= hosts.start_on([host], replaced(blocks(page, "3. Start the hosts")[0], "10.0.0.1", host.address))
        return list(hosts.finish(running).values())

    def restart_hosts(self) -> None:
        (restart,) = blocks("docs/hosts.md", "Restart a host's daemons")
        hosts.restart_at_once(self.site.hosts, restart)

    def install(self) -> None:
        site = self.site
        site.operator.run(self.init_command())
        site.operator.run(f"echo {ENABLE_DRILLS} | tee -a vedette-fleet/*/server-{site.server_port}.conf")
        self.install_folders()
        site.logins = read_logins(site.operator)

    def change_user(self, chance: random.Random, *words: str) -> None:
        self.site.call(chance.choice(self.site.hosts), "ACL", *words)

    def use_replication_user(self, host: Host) -> None:
        host.run(f"echo masteruser {REPLICATION_USER} >> {self.server_file}")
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
