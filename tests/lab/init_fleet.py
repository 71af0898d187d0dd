"""A fleet whose hosts run the folders of `vedette init` as plain processes."""

import os
import re
import subprocess
from pathlib import Path

from tests.lab.fleet import GROUP, Fleet
from tests.lab.machines import Lab, Machine
from tests.lab.programs import command

CLI_WITHIN_S = 180


class InitFleet(Fleet):
    """Each host has a sentinel, and all but the witnesses have data servers.

    The folders are outside the machines' directories, because a power cut truncates what no process has synced.
    """

    def __init__(self, lab: Lab, system: str, zone_of: dict[Machine, str], witness_count: int = 0, folder: str = "init") -> None:
        self.zone_of, self.hosts, self._witness_count = zone_of, list(zone_of), witness_count
        self.files = Path(lab.dir, folder)
        self.secrets = self.files / self.hosts[0].ip / "secrets"
        super().__init__(lab, system)

    def add_machines(self) -> tuple[dict[str, list[Machine]], list[Machine]]:
        return {GROUP: self.hosts[: len(self.hosts) - self._witness_count]}, self.hosts

    def run_init(self, *options: str) -> str:
        """Moves each host's paths into the lab's directory. Returns what `init` printed."""
        hosts = ["--hosts", ",".join(host.ip for host in self.data), *(f"--witness={it.ip}" for it in self.hosts if it not in self.data)]
        zones = [f"--zone={host.ip}={self.zone_of[host]}" for host in self.hosts]
        printed = command(self.program, "init", "--dir", str(self.files), *hosts, *zones, *options).stdout
        for host in self.hosts:
            folder = self.files / host.ip
            for path in (path for path in folder.iterdir() if path.suffix in (".yaml", ".conf", ".env")):
                text = re.sub(r"/run/credentials/\S+cluster-secret", "/etc/vedette/secrets/cluster.secret", path.read_text())
                path.write_text(text.replace("/etc/vedette", str(folder)).replace("/var/lib/vedette", host.dir))
        self.password, self.sentinel_password = ((self.secrets / f"{name}.pass").read_text().strip() for name in ("data", "sentinel"))
        return printed

    def sentinel_file(self, host: Machine) -> Path:
        return self.files / host.ip / f"sentinel-{self.hosts.index(host) + 1}.yaml"

    def cli_environment(self, host: Machine) -> list[str]:
        return ["env", f"VEDETTE_CLI_CONFIG={os.path.join(self.files, host.ip, 'cli.yaml')}"]

    def cli_on(self, host: Machine, *arguments: object, inside: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs the command line with the host's file. Unless it runs `inside` the host, no partition affects it."""
        argv = [*(["ip", "netns", "exec", host.name] if inside else []), *self.cli_environment(host), self.program, *map(str, arguments)]
        return subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=CLI_WITHIN_S, check=False)
