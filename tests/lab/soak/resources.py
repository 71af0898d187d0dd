"""Checks that the daemons' memory and open files, and the sentinels' state, do not grow with the number of steps."""

import collections
import re
from statistics import median
from typing import NamedTuple

from tests.lab.hosts import UNITS, Host
from tests.lab.soak.deployment import Site

MIB = 1 << 20
# Prints the unit, the anonymous memory in KiB and the open files of each daemon, and the bytes in a sentinel's directory.
SAMPLE = f"""
systemctl list-units --plain --no-legend --state running {UNITS} | while read -r unit _; do
    pid=$(systemctl show -P MainPID "$unit") state=0
    [[ $unit != vedette-sentinel@* ]] || state=$(du -sbL /var/lib/vedette/sentinel-* | cut -f 1)
    echo "${{unit%%[@.]*}}" "$(awk '/^RssAnon/ {{ print $2 }}' /proc/$pid/status)" "$(ls /proc/$pid/fd | wc -l)" "$state"
done
"""
# The Raft log grows until its first compaction, which takes more steps than most runs have. src/sentinel/io/raft_log_tests.rs
# shows that the file then stays below this size.
STATE_BYTES_MAX = 5 * MIB
# Of the samples, the first that are the reference for all later ones, and the number that a trend needs.
REFERENCE_STEPS, TREND_STEPS = 3, 30


class Usage(NamedTuple):
    memory: float
    files: float
    state: float

    def __str__(self) -> str:
        return f"{self.memory / MIB:.1f} MiB, {self.files:.0f} files" + (f", state {self.state / 1024:.0f} KiB" if self.state else "")

    def exceeds(self, reference: "Usage", factor: float, slack: "Usage") -> bool:
        return self.memory > reference.memory * factor + slack.memory or self.files > reference.files + slack.files


# One sample depends on the role of the process and on its last step. The master has the applications' connections.
STEP_FACTOR, STEP_SLACK = 1.5, Usage(16 * MIB, 48, 0)
TREND_FACTOR, TREND_SLACK = 1.1, Usage(4 * MIB, 8, 0)


def backlog_bytes(site: Site, host: Host) -> int:
    """A server's replication backlog fills from its start on, for longer than most servers of a run live."""
    (length,) = re.findall(r"repl_backlog_histlen:(\d+)", site.call(host, "INFO", "replication"))
    return int(length)


class Resources:
    """Compares each kind of daemon by its largest process. A leak shows only until the next restart, so each step is judged."""

    def __init__(self) -> None:
        self._samples: dict[str, list[Usage]] = collections.defaultdict(list)

    def check_step(self, site: Site) -> None:
        processes = collections.defaultdict(list)
        for host in site.hosts:
            for unit, memory, files, state in map(str.split, host.run(SAMPLE, quiet=True).splitlines()):
                backlog = backlog_bytes(site, host) if unit.endswith("-server") else 0
                processes[unit].append(Usage(int(memory) * 1024 - backlog, int(files), int(state)))
        assert "vedette-sentinel" in processes, "no sentinel was measured"
        for kind, usages in processes.items():
            usage, samples = Usage(*map(max, zip(*usages))), self._samples[kind]
            samples.append(usage)
            print(f"usage of {kind}: {usage}")
            reference = Usage(*map(max, zip(*samples[:REFERENCE_STEPS])))
            assert not usage.exceeds(reference, STEP_FACTOR, STEP_SLACK), f"{kind} has grown from {reference} to {usage}"
            assert usage.state <= STATE_BYTES_MAX, f"a sentinel's state has grown to {usage.state:.0f} bytes"

    def _thirds(self, kind: str) -> list[Usage]:
        samples = self._samples[kind]
        third = max(1, len(samples) // 3)
        parts = (samples[:third], samples[third:-third] or samples, samples[-third:])
        return [Usage(*map(median, zip(*part))) for part in parts]

    def check_trend(self) -> None:
        """Buffers and bounded histories fill in the first third of a run, so the other two are compared."""
        for kind, samples in self._samples.items():
            _, middle, last = self._thirds(kind)
            assert len(samples) < TREND_STEPS or not last.exceeds(middle, TREND_FACTOR, TREND_SLACK), f"{kind} grows: {middle}, then {last}"

    def summary(self) -> list[str]:
        return [f"{kind}, in each third of the run: {'; '.join(map(str, self._thirds(kind)))}" for kind in self._samples]
