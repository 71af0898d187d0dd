"""Debian's Redis under Redis Sentinel, with the procedures of docs/stock-servers.md.

Its sentinels are converted by hand as docs/migration.md says, because the previous release has no other way.
"""

import contextlib
import random
import re
import time

from tests.lab.hosts import Host, blocks, wait_until
from tests.lab.install import steps as hosts
from tests.lab.soak import redis_sentinel
from tests.lab.soak.bundled import ARCHIVE, Bundled, read_logins
from tests.lab.soak.deployment import POLL_S, find_block, replaced
from tests.lab.soak.model import GROUP, REPLICATION_USER, SENTINEL_PORT, SERVER_PORT

PAGE = "docs/migration.md"
TLS_DIRECTORY = "/etc/vedette/tls"
SECRETS = "/etc/vedette/secrets"
# What the operator changes in the imported file, so that the unit and `vedette rotate` find the files of `vedette init`.
EDITED_KEYS = re.compile(r"^ *(dir|requirepass-file|auth-pass-file):.*\n", re.MULTILINE)
EDITS = f"""dir: /var/lib/vedette/sentinel-{{id}}
cluster-secret-file: /run/credentials/vedette-sentinel@{{id}}.service/vedette.cluster-secret
requirepass-file: {SECRETS}/sentinel.pass
requirepass-extra-file: {SECRETS}/sentinel.extra
auth-pass-file: {SECRETS}/data.pass
"""
CLI = f"""sentinels: ["{{address}}:{SENTINEL_PORT}"]
password-file: {SECRETS}/sentinel.pass
server-password-file: {SECRETS}/data.pass
tls: yes
cacert: /etc/vedette/tls/ca.crt
"""
# Daemons reload a changed file within this time, and `--force` does not wait for that.
RELOAD_S = 3


class Stock(Bundled):
    is_stock = True
    server_unit = "redis-server"

    def install(self) -> None:
        site, operator = self.site, self.site.operator
        secrets, by_hand = blocks("docs/install-by-hand.md", "Installing by hand")
        operator.run(secrets + "vedette certs --hosts 10.0.0.1,10.0.0.2,10.0.0.3")
        # The program has the units of its release, and only `init` writes them.
        operator.run("vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --archive file:///none --dir /mnt/shared/release", quiet=True)
        operator.run("cp /mnt/checkout/systemd/needrestart.conf /mnt/shared/release/10.0.0.1/systemd", quiet=True)
        for host in site.hosts:
            operator.run(f"scp -r vedette-fleet/{host.address}/tls {host.address}:")
            if host is not operator:
                operator.run(f"scp cluster.secret *.pass {host.address}:")
            host.run("mkdir -p target/release; cp /usr/bin/vedette target/release; ln -s /mnt/shared/release/10.0.0.1/systemd")
            # The rest of the block is about bundled servers.
            host.run(by_hand.partition("\ncat > ")[0])
            host.run(f"touch data.extra sentinel.extra; install -m 640 -g vedette -t {SECRETS} *.extra")
            host.run("install -D -m 640 -g vedette -t /etc/vedette/tls tls/*; rm -r tls target; usermod -aG vedette redis")
        site.logins = read_logins(operator)
        redis_sentinel.start(site, TLS_DIRECTORY)
        self._migrate()
        for host in site.hosts:
            # /mnt is read-only in the sandbox.
            host.run("".join(blocks("docs/archive.md", "Add archivers to an installed fleet")).replace("/mnt/archive", ARCHIVE))

    def _migrate(self) -> None:
        convert, check = re.split(r"editor .*\n", find_block(PAGE, "Converting by hand", "vedette import"))
        for host in self.site.hosts:
            file = f"sentinel-{host.number}.yaml"
            host.run(replaced(convert, "--id 1", f"--id {host.number}").replace("sentinel-1.yaml", file))
            host.write(f"/etc/vedette/{file}", EDITED_KEYS.sub("", host.read(f"/etc/vedette/{file}")) + EDITS.format(id=host.number))
            host.write("/etc/vedette/cli.yaml", CLI.format(address=host.address))
            host.run(f"cd /etc/vedette; rm {GROUP}.pass requirepass; chgrp vedette {file}; chmod 640 {file}; systemctl daemon-reload")
            host.run(check.replace("sentinel-1.yaml", file))
        for host in self.site.hosts:
            host.run("systemctl disable --now redis-sentinel")
        for host in self.site.hosts:
            host.run(f"systemctl enable --now vedette-sentinel@{host.number}")
        self.site.wait_until_healthy()

    def _change(self, host: Host, *command: str) -> None:
        with contextlib.closing(self.site.connect(host.address, SERVER_PORT)) as server:
            server.call(*command)
            server.call("CONFIG", "REWRITE")

    def change_user(self, chance: random.Random, *words: str) -> None:
        for host in self.site.hosts:
            self._change(host, "ACL", *words)

    def use_replication_user(self, host: Host) -> None:
        self._change(host, "CONFIG", "SET", "masteruser", REPLICATION_USER)

    def rotate(self, block: str, *server_command: str) -> None:
        for host in self.site.hosts:
            host.run(replaced(block, "vedette rotate", "vedette rotate --force"))
            if server_command:
                self._change(host, *server_command)
        time.sleep(RELOAD_S)

    def power_on(self, host: Host) -> None:
        """A power cut can leave zeros at the end of an AOF. Redis then does not start, and its log names the repair."""
        try:
            host.power_on()
        except AssertionError:
            host.run(f"systemctl stop {self.server_unit}; journalctl -u {self.server_unit} -n 200 | grep 'redis-check-aof --fix'")
            host.run("echo y | redis-check-aof --fix /var/lib/redis/appendonlydir/appendonly.aof.manifest")
            host.run(f"systemctl reset-failed {self.server_unit}")
            host.power_on()

    def join(self, output: str, new: Host) -> str:
        site = self.site
        peer, master = site.operator, site.master()
        # The applications learn of the host when it has its server.
        members = site.hosts
        joined = super().join(output, new)
        hosts.set_members(site.fleet, members)
        copied = re.findall(r"^(?:user|masteruser) .*\n", peer.read("/etc/redis/redis.conf"), re.MULTILINE)
        lines = f"{redis_sentinel.server_lines(site, TLS_DIRECTORY)}{''.join(copied)}replicaof {master.address} {SERVER_PORT}\n"
        new.run("cat >> /etc/redis/redis.conf", stdin=lines)
        new.run("usermod -aG vedette redis; install -d -o redis -g redis /var/lib/redis; systemctl enable --now redis-server")
        in_sync = f"vedette status | grep '{new.address}:{SERVER_PORT} .* up.*, in sync'"
        wait_until("the new replica is in sync", lambda: peer.succeeds(f"set +o pipefail; {in_sync}"), interval=POLL_S)
        hosts.set_members(site.fleet, [*members, new])
        return joined
