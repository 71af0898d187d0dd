"""What the processes of a fleet need over hours: sampled, judged and tabulated."""

import os
import threading
import time

# (title, divisor of the sampled value)
CHARTS = (("resident memory, MiB", 1024), ("file descriptors", 1), ("log written so far, MiB", 1 << 20), ("disk, MiB", 1 << 20))
# Of each chart: (title in the table, by which factor and by how much more the last third may be above the first). Who is master
# has some twenty connections more.
LEVELS = (("resident MiB", 1.1, 2), ("descriptors", 1, 12), ("log MiB an hour", 2, 0.1), ("disk MiB", 1.25, 0.5))


def used(machine, lab):
    """(resident KiB, descriptors, log bytes, disk bytes) of a machine's one process."""
    pid = machine.processes[machine.name].pid
    with open("/proc/%d/status" % pid) as file:
        resident = next(int(line.split()[1]) for line in file if line.startswith("VmRSS"))
    disk = 0
    for folder, _, names in os.walk(machine.dir):
        for name in names:
            try:
                disk += os.stat(os.path.join(folder, name)).st_blocks * 512
            except FileNotFoundError:
                pass
    log = os.path.getsize(os.path.join(lab.dir, machine.name + ".log"))
    return resident, len(os.listdir("/proc/%d/fd" % pid)), log, disk


class Sampler(threading.Thread):
    """`samples`: (seconds since the start, machine, used)."""

    def __init__(self, fleet, every_s):
        super().__init__()
        self.fleet, self.every_s, self.over = fleet, every_s, threading.Event()
        self.begin, self.samples = time.monotonic(), []

    def run(self):
        while not self.over.wait(self.every_s):
            for machine in self.fleet.data + self.fleet.sentinels:
                try:
                    self.samples.append((time.monotonic() - self.begin, machine.name, used(machine, self.fleet.lab)))
                except (OSError, StopIteration):
                    pass  # It is dead just now.

    def stop(self):
        self.over.set()
        if self.is_alive():
            self.join()


def thirds(samples):
    """For each process its needs in the first and in the last third, as LEVELS names them: means, and the pace of its log,
    which is its standard error and kept by whoever runs it."""
    def needs(part):
        means = [sum(values[chart] for _, values in part) / len(part) / scale for chart, (_, scale) in enumerate(CHARTS)]
        (began, first), (ended, last) = part[0], part[-1]
        means[2] = (last[2] - first[2]) / CHARTS[2][1] * 3600 / (ended - began or 1)
        return means

    for name in sorted({name for _, name, _ in samples}):
        mine = [(when, values) for when, who, values in samples if who == name]
        third = max(1, len(mine) // 3)
        yield name, needs(mine[:third]), needs(mine[-third:])


def grown(samples):
    """What is not level, in words."""
    found = []
    for name, first, last in thirds(samples):
        for (title, factor, more), before, after in zip(LEVELS, first, last):
            if after > before * factor + more:
                found.append("%s of %s" % (title, name))
    return found


def table(samples):
    text = "| first third, last third | %s |\n|---|%s\n" % (" | ".join(title for title, _, _ in LEVELS), "--:|" * len(LEVELS))
    for name, first, last in thirds(samples):
        text += "| %s | %s |\n" % (name, " | ".join("%.1f, %.1f" % pair for pair in zip(first, last)))
    return text
