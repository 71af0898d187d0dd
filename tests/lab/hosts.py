"""Test hosts for installation scenarios: one systemd per host, joined by a bridge.

Host N (from 1) is 10.0.0.N, fd00::N and hostN. Each has its own /etc, /usr, /var/lib, /run and /tmp, and is booted
by tests/lab/sandbox. The scenario's own process is 10.0.0.254 in a network namespace that contains only the bridge.
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from tests.lab import programs
from tests.lab.network import CLONE_NEWNET, Bridge, ip, unshare

ROOT = Path(programs.ROOT)
HOST_LIFETIME_SECONDS = 1800
# The units of the daemons under test, as patterns for systemctl.
UNITS = "'vedette-*' 'redis-*'"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def wait_until(what, condition, seconds=90, interval=0.1):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(interval)
    print(f"ok: {what}")
    return result


def blocks(page, heading, wanted="sh"):
    """The code blocks in the language `wanted` between a heading of `page` (such as docs/install.md) and the next heading."""
    found, inside, language, lines = [], False, None, []
    for line in (ROOT / page).read_text().splitlines():
        fence = re.fullmatch(r"( *)```(\w*)", line)
        if fence and language is None:
            indent, language, lines = fence[1], fence[2], []
        elif fence:
            if inside and language == wanted:
                found.append("\n".join(lines) + "\n")
            language = None
        elif language is not None:
            lines.append(line.removeprefix(indent))
        elif title := re.fullmatch(r"#+ (.*)", line):
            inside = title[1] == heading
    assert found, f"{page} has no {wanted} block under the heading {heading!r}"
    return found


def _find_systemd(pid):
    """The PID, as seen from here, of the systemd that descends from `pid`."""
    children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, text=True, check=False).stdout
    for child in children.split():
        if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
            return int(child)
        if found := _find_systemd(child):
            return found
    return None


def _reap_orphans():
    """A command that timed out on a host becomes a child of this process, and the host cannot end until it is reaped."""
    children = subprocess.run(["pgrep", "-P", str(os.getpid())], capture_output=True, text=True, check=False).stdout
    for child in children.split():
        with contextlib.suppress(OSError):
            if re.search(r"^NSpid:\t\d+\t", Path(f"/proc/{child}/status").read_text(), re.MULTILINE):
                os.waitpid(int(child), os.WNOHANG)


class Host:
    """One machine. Commands run as root in its home directory, which the scenario sees as `home`."""

    def __init__(self, number, shared, lifetime):
        self.number = number
        self.name = f"host{number}"
        self.address = f"10.0.0.{number}"
        self.address6 = f"fd00::{number}"
        self.home = shared / "home" / self.name
        self.home.mkdir(parents=True)
        for alias in (self.address, self.address6):
            (self.home.parent / alias).symlink_to(self.name)
        self._pid = None
        self._ready = shared / f"ready-{number}"
        self._log = shared / f"sandbox-{number}.log"
        idle = f"touch /mnt/shared/{self._ready.name}; exec sleep infinity"
        command = [ROOT / "tests/lab/sandbox", "--share", shared, shared / "units", str(lifetime)]
        with self._log.open("w") as log:
            self._sandbox = subprocess.Popen([*command, "sh", "-c", idle], cwd=ROOT, stdout=log, stderr=log)

    def _connect(self, bridge, hosts):
        wait_until(f"{self.name} boots", lambda: self._ready.exists() or self._sandbox.poll() is not None)
        assert self._ready.exists(), self._log.read_text()
        self._pid = _find_systemd(self._sandbox.pid)
        assert self._pid, f"the systemd of {self.name} was not found"
        # A host that is rebuilt keeps its MAC address, which the others still have in their caches.
        bridge.add_port(self.name, self._pid, f"02:00:00:00:00:{self.number:02x}")
        names = "".join(f"{host.address} {host.name}\n" for host in hosts)
        self.write("/etc/hosts", f"127.0.0.1 localhost\n::1 localhost\n{names}")
        self.run(
            f"""
            echo {self.name} > /proc/sys/kernel/hostname
            : > /etc/resolv.conf
            echo 1 > /proc/sys/net/ipv6/conf/eth0/keep_addr_on_down
            ip address add {self.address}/24 dev eth0
            ip address add {self.address6}/64 dev eth0 nodad
            ip link set eth0 up
            install -m 755 /mnt/checkout/tests/lab/install/bin/* /usr/local/bin/
            """,
            quiet=True,
        )

    def _stop(self):
        if self._sandbox.poll() is None and (pid := self._pid or _find_systemd(self._sandbox.pid)):
            os.kill(pid, signal.SIGKILL)
        while self._sandbox.poll() is None:
            _reap_orphans()
            time.sleep(0.05)

    def command(self, script):
        """The argument list that runs a bash script on this host, for subprocess.Popen."""
        assert self._pid, f"{self.name} has not booted"
        home = f"/mnt/shared/home/{self.name}"
        enter = ["nsenter", "--target", str(self._pid), "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"]
        environment = ["env", "-i", "-C", home, f"HOME={home}", f"PATH={PATH}", "LANG=C.UTF-8"]
        return [*enter, *environment, "bash", "-e", "-o", "pipefail", "-c", script]

    def attempt(self, script, stdin="", seconds=180):
        """Runs a bash script, which stops at its first error, and returns the CompletedProcess."""
        return subprocess.run(
            self.command(script), input=stdin, capture_output=True, text=True, timeout=seconds, check=False
        )

    def succeeds(self, script):
        return self.attempt(script).returncode == 0

    def run(self, script, stdin="", seconds=180, quiet=False):
        """Runs a bash script that must succeed and returns its standard output."""
        result = self.attempt(script, stdin, seconds)
        if not quiet or result.returncode != 0:
            print(f"{self.name}$ {script.strip()}\n{result.stdout}{result.stderr}", end="")
        assert result.returncode == 0, f"exit status {result.returncode} on {self.name}"
        return result.stdout

    def recipe(self, page, heading, index=None):
        """Runs the sh blocks under a heading as one script, or only the block `index` (from 0)."""
        found = blocks(page, heading)
        return self.run("".join(found) if index is None else found[index])

    def read(self, path):
        return self.run(f"cat {shlex.quote(path)}", quiet=True)

    def write(self, path, text):
        self.run(f"cat > {shlex.quote(path)}", stdin=text, quiet=True)

    def install_binary(self):
        self.run("install -m 755 /mnt/shared/vedette /usr/bin/vedette", quiet=True)

    def power_off(self):
        """Disconnects the host and kills its daemons. Its files stay."""
        self.disconnect()
        self.run(f"systemctl kill --signal KILL {UNITS} || true; systemctl stop {UNITS}", quiet=True)

    def disconnect(self):
        ip(f"link set {self.name} down")

    def reconnect(self):
        ip(f"link set {self.name} up")

    def power_on(self):
        """Reconnects the host and starts the units that are enabled, as a boot does."""
        self.reconnect()
        self.run("cd /etc/systemd/system/multi-user.target.wants; systemctl start *", quiet=True)

    def journal(self, lines=60):
        return self.attempt(f"journalctl --no-pager -o short-precise -n {lines} -u 'vedette-*' -u 'redis-*'").stdout


class SystemdFleet:
    """A context manager that boots the hosts, and prints their journals if the scenario fails.

    The binary is /mnt/shared/vedette on every host, and also /usr/bin/vedette unless `binary` is false.
    `machines` are the `hosts` and `spare` further ones, which `install` leaves alone. Each ends after `lifetime` seconds.
    """

    def __init__(self, count=3, binary=True, spare=0, lifetime=HOST_LIFETIME_SECONDS):
        self._lifetime = lifetime
        self._count = count
        self._binary = binary
        self._spare = spare
        self.machines = []
        self.hosts = []

    def __enter__(self):
        unshare(CLONE_NEWNET)
        ip("link set lo up")
        self._bridge = Bridge("bridge0", "10.0.0.254/24")
        self.shared = Path(tempfile.mkdtemp(prefix="vedette-install-", dir="/var/tmp"))
        try:
            self.shared.chmod(0o755)
            (self.shared / "units").mkdir()
            shutil.copy(programs.VEDETTE, self.shared / "vedette")
            for number in range(1, self._count + self._spare + 1):
                self.machines.append(Host(number, self.shared, self._lifetime))
            self.hosts = self.machines[: self._count]
            for host in self.machines:
                host._connect(self._bridge, self.machines)
                if self._binary:
                    host.install_binary()
        except BaseException:
            self._stop()
            raise
        return self

    def __exit__(self, kind, error, traceback):
        try:
            for host in self.machines if error else []:
                print(f"--- journal of {host.name}\n{host.journal()}")
        finally:
            self._stop()

    def _stop(self):
        for host in self.machines:
            host._stop()
        shutil.rmtree(self.shared)

    def boot(self, number):
        """A further machine without the program. The others know it only by its address."""
        host = Host(number, self.shared, self._lifetime)
        self.machines.append(host)
        host._connect(self._bridge, self.machines)
        return host

    def discard(self, host):
        """Ends a machine and deletes its files, so that `boot` can use its number again."""
        ip(f"link delete {host.name}")
        host._stop()
        self.machines.remove(host)
        shutil.rmtree(host.home)
        for path in (host._ready, host.home.parent / host.address, host.home.parent / host.address6):
            path.unlink()

    def install(self, options="", names=None, program="vedette"):
        """Runs `vedette init OPTIONS` on the first host, installs each folder, and waits for `vedette status`.

        The first host keeps ~/vedette-fleet, and every host gets its own folder as ~/NAME.
        """
        names = names or [host.address for host in self.hosts]
        self.hosts[0].run(f"{program} init --hosts {','.join(names)} {options}", quiet=True)
        for host, name in zip(self.hosts, names):
            shutil.copytree(self.hosts[0].home / "vedette-fleet" / name, host.home / name)
            host.run(f"./{name}/install", quiet=True)
        self.wait_until_healthy()

    def wait_until_healthy(self):
        try:
            wait_until("vedette status succeeds", lambda: all(h.succeeds("vedette status") for h in self.hosts))
        except AssertionError:
            for host in self.hosts:
                host.run("vedette status || true")
            raise
