"""A fleet whose hosts run the folders of `vedette init` as plain processes."""

import os
import re
import subprocess
from pathlib import Path

from tests.lab.fleet import GROUP, Fleet
from tests.lab.machines import Lab, Machine
from tests.lab.programs import command

CLI_WITHIN_S = 180
# As under systemd, each process is scheduled on its own and gets no Ctrl-C. It still ends with this program.
DETACHED = ["setpriv", "--pdeathsig", "KILL", "setsid"]
if niceness := os.nice(0):
    # Linux schedules each session as a group, and a process's nice value counts only within its group.
    DETACHED += ["sh", "-c", f'echo {niceness} >/proc/self/autogroup; exec "$@"', "sh"]


class InitFleet(Fleet):
    """Each host has a sentinel, and all but the witnesses have data servers. A host whose zone is empty gets no `--zone`.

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
        zones = [f"--zone={host.ip}={self.zone_of[host]}" for host in self.hosts if self.zone_of[host]]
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

    def unit_files(self, host: Machine) -> list[Path]:
        """The file of each of the host's daemons."""
        return sorted((self.files / host.ip).glob("*-*.*"), reverse=True)

    def unit_command(self, host: Machine, file: Path) -> list[str]:
        """The command line of the systemd unit that reads this file."""
        if file.match("server-*.conf"):
            return [*self.server_program(), str(file), "--dir", os.path.join(host.dir, file.stem)]
        if file.match("sentinel-*.yaml"):
            return [self.program, "sentinel", "--config", str(file)]
        variables = re.findall(r"^\w+=.*", file.read_text(), re.MULTILINE)
        return [*self.cli_environment(host), *variables, self.program, "proxy", file.stem.removeprefix("proxy-"), "--mode", "transparent"]

    def start_unit(self, host: Machine, file: Path) -> None:
        """The process is named after the host and the file, such as h1-server-6379."""
        Path(host.dir, file.stem).mkdir(0o700, exist_ok=True)
        # The sentinels tell proxies apart by their host names.
        with_hostname = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host.name]
        host.spawn(f"{host.name}-{file.stem}", DETACHED + with_hostname + self.unit_command(host, file))

    def start_host(self, host: Machine) -> None:
        for file in self.unit_files(host):
            self.start_unit(host, file)

    def cli_environment(self, host: Machine) -> list[str]:
        return ["env", f"VEDETTE_CLI_CONFIG={os.path.join(self.files, host.ip, 'cli.yaml')}"]

    def cli_on(self, host: Machine, *arguments: object, inside: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs the command line with the host's file. Unless it runs `inside` the host, no partition affects it."""
        argv = [*(["ip", "netns", "exec", host.name] if inside else []), *self.cli_environment(host), self.program, *map(str, arguments)]
        return subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=CLI_WITHIN_S, check=False)
