"""Valkey and its Sentinel on the hosts of a `ManualFleet`, with that fleet's certificates, passwords, AOF and down-after."""

import re
from pathlib import Path

from tests.lab.examples.fleet import ManualFleet
from tests.lab.fleet import DATA_PORT, GROUP, READY_WITHIN_S, SENTINEL_PORT
from tests.lab.machines import Lab, Machine
from tests.lab.resp import wait_for


class ValkeyFleet(ManualFleet):
    """`redis-server` on PATH must be Valkey's. Settings that Vedette does not share keep Valkey's defaults."""

    def __init__(self, lab: Lab, *init_options: str) -> None:
        super().__init__(lab, *init_options, system="redis-sentinel")

    def generated_directives(self, host: Machine, pattern: str) -> list[str]:
        return re.findall(rf"^(?:{pattern}) .*", (self.files / host.ip / f"server-{DATA_PORT}.conf").read_text(), re.MULTILINE)

    def common_directives(self, host: Machine, port: int) -> list[str]:
        tls = self.generated_directives(host, r"tls-\S+-file|tls-auth-clients|tls-replication")
        return ["port 0", f"tls-port {port}", f'dir "{host.dir}"', *tls]

    def server_directives(self, server: Machine) -> list[str]:
        return [
            *self.common_directives(server, DATA_PORT),
            *self.generated_directives(server, "appendonly|appendfsync|save|replica-announce-ip"),
            f"requirepass {self.password}",
            f"masterauth {self.password}",
            # This shortens only the start.
            "repl-diskless-sync-delay 0",
            *([] if server is self.hosts[0] else [f"replicaof {self.hosts[0].ip} {DATA_PORT}"]),
        ]

    def sentinel_directives(self, host: Machine) -> list[str]:
        return [
            *self.common_directives(host, SENTINEL_PORT),
            f"requirepass {self.sentinel_password}",
            f"user app on >{(self.secrets / 'sentinel-app.pass').read_text().strip()} &* +@all",
            f"sentinel announce-ip {host.ip}",
            f"sentinel monitor {GROUP} {self.hosts[0].ip} {DATA_PORT} 2",
            f"sentinel auth-pass {GROUP} {self.password}",
            f"sentinel down-after-milliseconds {GROUP} {self.down_after_ms}",
        ]

    def unit_command(self, host: Machine, file: Path) -> list[str]:
        return [self.stock, str(file), *(["--sentinel"] if file.match("sentinel-*") else [])]

    def start(self) -> None:
        for host in self.hosts:
            self.start_unit(host, Path(self.write(f"server-{host.name}.conf", *self.server_directives(host))))
        # A sentinel that starts earlier learns of the replicas only 10 s later.
        self.await_replication()
        for host in self.hosts:
            self.start_unit(host, Path(self.write(f"sentinel-{host.name}.conf", *self.sentinel_directives(host))))
        self.await_healthy()

    def await_healthy(self) -> None:
        wait_for("the sentinels know the replicas and each other", self.settled, READY_WITHIN_S)
