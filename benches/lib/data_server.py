"""One data server for a bench, ours or a stock one: its process, what that takes of the machine, and tables of medians.

Python's standard library only. Knows nothing of what is measured.
"""

import ctypes
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from tests.lab.programs import ROOT, VEDETTE
from benches.lib.local import Connection, ask, data_servers, free_ports, peers
from tests.lab.resp import wait_for


def example(name):
    """The path of a program of this folder that cargo builds. VEDETTE_EXAMPLES names another directory for it."""
    path = os.path.join(os.environ.get("VEDETTE_EXAMPLES", os.path.join(ROOT, "target", "release", "examples")), name)
    for needed in (VEDETTE, path):
        if not os.access(needed, os.X_OK):
            sys.exit("%s is missing: run cargo build --release --bins --examples first" % needed)
    return path


def closed_load(port, test, pipeline, requests):
    """Requests a second of fifty clients that ask as fast as they are answered."""
    argv = [example("closed_load"), str(port), test, str(pipeline), str(requests)]
    return float(subprocess.run(argv, stdout=subprocess.PIPE, text=True, timeout=300, check=True).stdout)


def processor_seconds(process):
    """Of all its threads so far. From its own clock: /proc counts in hundredths, too coarse for a short round."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(process.pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


class DataServer:
    """Runs, in a directory of its own, from `with` to its end. It saves nothing by itself and lets no replica wait."""

    def __init__(self, name, *flags):
        self.name, self.flags, (self.port,) = name, flags, free_ports(1)
        self.home = self.process = self.connection = None

    def __enter__(self):
        self.home = tempfile.mkdtemp(prefix="bench-")
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.home, ignore_errors=True)

    def start(self):
        argv = data_servers()[self.name] + [
            "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.home, "--save", "", "--appendonly", "no",
            "--repl-diskless-sync-delay", "0", *self.flags]
        with open(os.path.join(self.home, "log"), "ab") as log:
            self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for("%s has loaded" % self.name, lambda: ask(self.port, "PING") == "PONG", 300)
        self.connection = Connection(self.port, 300)

    def kill(self):
        if self.connection:
            self.connection.close()
        if self.process:
            self.process.kill()
            self.process.wait()

    def call(self, *words):
        return self.connection.call(*words)

    def info(self, section):
        return dict(line.split(":", 1) for line in self.call("INFO", section).split("\r\n") if ":" in line)

    def follow(self, master):
        """Returns when it has the master's data set."""
        self.call("REPLICAOF", "127.0.0.1", master.port)
        wait_for("it is in sync", lambda: self.info("replication")["master_link_status"] == "up", 300)

    def memory_kib(self):
        """Proportional set sizes of the process and its forks. The kernel walks all their pages for this and holds a core
        and the process' memory map meanwhile: never ask while latency is measured."""
        pid, total = self.process.pid, 0
        with open("/proc/%d/task/%d/children" % (pid, pid)) as file:
            family = [pid, *map(int, file.read().split())]
        for one in family:
            try:
                with open("/proc/%d/smaps_rollup" % one) as file:
                    total += next(int(line.split()[1]) for line in file if line.startswith("Pss:"))
            except (OSError, StopIteration):
                pass  # A fork that has just ended.
        return total


def in_turns(names, run):
    """Another one is first in each run."""
    names = list(names)
    return names[run % len(names):] + names[:run % len(names)]


def caption(command, with_peers=True):
    machine = "%d cores shared with the clients" % os.cpu_count()
    return "\n`%s`, %s, %s." % (command, time.strftime("%Y-%m-%d"), ", ".join([machine, *(peers() if with_peers else ())]))


def table(heads, rows):
    """Of medians, to follow a caption."""
    first, *others = ("| %s |\n" % " | ".join(cells) for cells in (heads, *rows))
    return " Medians (smallest to largest).\n\n" + first + "|" + "---|" * len(heads) + "\n" + "".join(others)


class Figures:
    """What was measured, by row and system."""

    def __init__(self, names):
        self.names, self.rows = list(names), {}

    def note(self, name, row, value):
        self.rows.setdefault(row, {}).setdefault(name, []).append(value)
        print("  %-14s %-60s %.3g" % (name, row, value), flush=True)

    def median(self, name, row):
        return statistics.median(self.rows[row][name])

    def cell(self, name, row):
        values = self.rows[row][name]
        figures = (statistics.median(values), min(values), max(values))
        return "%g (%g to %g)" % tuple(float("%.3g" % figure) for figure in figures)

    def table(self):
        return table(["", *self.names], ([row, *(self.cell(name, row) for name in self.names)] for row in self.rows))
