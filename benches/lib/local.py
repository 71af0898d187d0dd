"""Servers and fleets on 127.0.0.1, which the benches name by their ports."""

import os
import shutil
import subprocess
import time

from tests.lab import resp
from tests.lab.fleet import SYSTEMS, Fleet
from tests.lab.machines import Loopback
from tests.lab.network import PORTS
from tests.lab.programs import VEDETTE
from tests.lab.resp import wait_for


def data_servers():
    """How each data server is started that is compared: ours first, then the stock ones; Valkey where it is installed."""
    programs = {"vedette": [VEDETTE, "server"], "redis-server": ["redis-server"]}
    valkey = shutil.which("valkey-server")
    return programs | ({"valkey-server": [valkey]} if valkey else {})


def peers():
    """The stock servers that are compared, with their versions."""
    for name, argv in list(data_servers().items())[1:]:
        said = subprocess.run([*argv, "--version"], capture_output=True, text=True, check=True).stdout
        yield "%s %s" % (name, said.split("v=")[1].split()[0])


class Connection(resp.Connection):
    def __init__(self, port, timeout):
        super().__init__(("127.0.0.1", port), timeout)


def ask(port, *words, timeout=0.25):
    return resp.ask(("127.0.0.1", port), *words, timeout=timeout)


def info(port, section):
    return resp.info(("127.0.0.1", port), section)


def free_ports(count):
    return [next(PORTS) for _ in range(count)]


class LocalFleet(Fleet):
    """Runs from `with` to its end. `bundled`: our data servers; `vedette`: our sentinels; otherwise those of the
    program `stock`. `flags` override the data servers' settings."""

    password = None
    failover_timeout_ms = 60000

    def __init__(self, vedette, bundled, down_after_ms, durability="async", program=VEDETTE, stock="redis-server", flags=()):
        super().__init__(Loopback(), next(name for name, kinds in SYSTEMS.items() if kinds == (vedette, bundled)))
        self.down_after_ms, self.durability, self.program, self.stock = down_after_ms, durability, program, stock
        self.directives, self.data_arguments = ["appendonly " + ("yes" if durability == "sync-disk" else "no")], flags
        self.dir, self.others = self.lab.dir, self.lab.add("others", None)
        self.data_ports, self.sentinel_ports = ([machine.port for machine in kind] for kind in (self.data, self.sentinels))

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def spawn(self, name, argv):
        return self.others.spawn(name, argv, cwd=self.dir)

    def machine_at(self, port):
        return next(machine for machine in self.data + self.sentinels if machine.port == port)

    def process_at(self, port):
        machine = self.machine_at(port)
        return machine.processes[machine.name]

    def data_config(self, machine):
        """No file, so that no failover is measured with a CONFIG REWRITE."""

    def start_data(self, machine):
        settings = (line.split(" ", 1) for line in self.server_directives(machine))
        flags = [word for name, value in settings for word in ("--" + name, value.strip('"'))]
        machine.spawn(machine.name, [*self.server_program(), *flags, *self.data_arguments])

    def start(self):
        super().start()
        if self.durability != "async":
            wait_for("the master commits in mode %s" % self.durability, lambda: self.commits_synchronously(self.data[0]), 60)
        # Redis Sentinel learns of its peers by hello messages; give each system the same calm.
        time.sleep(2)

    def published_port(self):
        return (self.first_named(timeout=0.05) or (None, None))[1]

    def stop(self):
        self.lab.close(bool(os.environ.get("KEEP")))
