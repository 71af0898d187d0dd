"""What the processes of a fleet need over hours: sampled, judged, drawn and tabulated."""

import os
import threading
import time

COLOURS = ["#1f77b4", "#2ca02c", "#17becf", "#d62728", "#ff7f0e", "#9467bd"]
# (title, divisor of the sampled value)
CHARTS = (("resident memory, MiB", 1024), ("file descriptors", 1), ("log, MiB", 1 << 20), ("disk, MiB", 1 << 20))
# Of each chart: (title in the table, by which factor and by how much more the last third may be above the first). Who is master
# has some twenty connections more, and an append-only file is not rewritten below 64 MiB; a sentinel has no such file.
LEVELS = (("resident MiB", 1.1, 2), ("descriptors", 1, 12), ("log MiB an hour", 2, 0.1), ("disk MiB", 1.25, 1))
REWRITTEN_FROM_MIB = 64
WIDTH, HEIGHT, GAP = 900, 150, 40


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


def plot(path, samples, faults):
    """Four small charts, one line a process, written by hand."""
    length = max(when for when, _, _ in samples) or 1
    names = sorted({name for _, name, _ in samples})
    parts = ['<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">' % (
        WIDTH + 120, len(CHARTS) * (HEIGHT + GAP) + 10)]
    parts.append('<rect width="100%" height="100%" fill="white"/>')
    parts.append('<text x="%d" y="%d" text-anchor="end">%.0f minutes; a grey line for each fault</text>' % (
        WIDTH + 5, len(CHARTS) * (HEIGHT + GAP) + 2, length / 60))
    for chart, (title, scale) in enumerate(CHARTS):
        top, highest = chart * (HEIGHT + GAP) + 25, max(values[chart] for _, _, values in samples) / scale or 1
        parts.append('<text x="5" y="%d">%s, up to %.1f</text>' % (top - 8, title, highest))
        parts.append('<rect x="5" y="%d" width="%d" height="%d" fill="none" stroke="#999"/>' % (top, WIDTH, HEIGHT))
        for when in faults:
            across = 5 + WIDTH * when / length
            parts.append('<line x1="%.1f" x2="%.1f" y1="%d" y2="%d" stroke="#eee"/>' % (across, across, top, top + HEIGHT))
        for index, name in enumerate(names):
            points = " ".join("%.1f,%.1f" % (5 + WIDTH * when / length, top + HEIGHT - HEIGHT * values[chart] / scale / highest)
                              for when, who, values in samples if who == name)
            parts.append('<polyline fill="none" stroke="%s" points="%s"/>' % (COLOURS[index % 6], points))
            parts.append('<text x="%d" y="%d" fill="%s">%s</text>' % (WIDTH + 15, top + 15 * (index + 1), COLOURS[index % 6], name))
    with open(path, "w") as file:
        file.write("\n".join(parts + ["</svg>\n"]))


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
            is_rewritten_later = title == "disk MiB" and name.startswith("d") and after < REWRITTEN_FROM_MIB
            if after > before * factor + more and not is_rewritten_later:
                found.append("%s of %s" % (title, name))
    return found


def table(samples):
    text = "| first third, last third | %s |\n|---|%s\n" % (" | ".join(title for title, _, _ in LEVELS), "--:|" * len(LEVELS))
    for name, first, last in thirds(samples):
        text += "| %s | %s |\n" % (name, " | ".join("%.1f, %.1f" % pair for pair in zip(first, last)))
    return text
