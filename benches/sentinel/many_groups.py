"""Many groups under three sentinels: what they cost while all is well, and how long it takes when
every master dies at once. Three systems in one run.

    python3 -m benches.sentinel.many_groups [--groups 60] [--down-after 5000] [--runs 3] [--seconds 20] [--peer valkey9]
    python3 -m benches.sentinel.many_groups --groups 1000 --down-after 5000 --busy 4 --seconds 60 --runs 1
    python3 -m benches.sentinel.many_groups --earlier OLD_BINARY --no-storm --peer valkey9
    python3 -m benches.sentinel.many_groups --groups 1000 --forecast --runs 1

Cost: processor time and resident memory of each sentinel while nothing happens. Storm: all masters
get SIGKILL in one sweep; measured from the last signal until the last sentinel has published the last
group's new master (`+switch-master`), less down-after.

With `--busy N`, no master is killed. N processes compute without pause, and the run counts the elections and
failovers that this causes.

With `--earlier FILE`, that build of Vedette gets rows of its own, in alternation with the current one.

With `--forecast`, no master is killed. The run measures the leader's CPU time for one `SENTINEL FORECAST` and for one `SENTINEL STATUS`,
which includes the forecast for each host and zone. The masters, the replicas and each sentinel are in different zones.
"""

import argparse
import json
import os
import resource
import signal
import statistics
import threading
import time

from tests.lab.programs import VEDETTE
from benches.lib.local import Connection, LocalFleet, ask
from tests.lab.programs import PEER_HELP, PEERS, build_vedette, peer_version, select_peer

# name: (our sentinels, our data servers)
SYSTEMS = {
    "vedette": (True, True),
    "vedette+redis": (True, False),
    "redis-sentinel": (False, False),
}
EARLIER = ", earlier build"
SENTINELS = 3
GIVE_UP_S = 120
DEFAULT_DOWN_AFTER_MS = 5000


class Groups(LocalFleet):
    """`count` groups of a master and a replica each."""

    replica_count = 1

    def __init__(self, vedette, bundled, down_after_ms, count, program=VEDETTE, has_zones=False):
        self.names = self.group_names = ["group-%04d" % number for number in range(count)]
        # At the default of 10, the timers of 2,000 idle stock servers alone need five cores.
        super().__init__(vedette, bundled, down_after_ms, program=program, flags=["--hz", "1"] if count > 200 and not bundled else [])
        self.has_zones, self.masters = has_zones, self.data_ports[::2]

    def start(self):
        super().start()
        time.sleep(3)

    def group_settings(self, name):
        settings = {key: value for key, value in super().group_settings(name).items() if key != "failovers-max"}
        zones = {"127.0.0.1:%d" % server.port: "zone-%d" % number for number, server in enumerate(self.groups[name], 1)}
        return settings | ({"zones": zones} if self.has_zones else {})

    def sentinel_settings(self, sentinel):
        settings = super().sentinel_settings(sentinel)
        return settings | ({"availability-zone": "zone-%d" % settings["id"]} if self.has_zones else {})


def groups_of(name: str, options: argparse.Namespace) -> Groups:
    program = options.earlier if name.endswith(EARLIER) else VEDETTE
    return Groups(*SYSTEMS[name.removesuffix(EARLIER)], options.down_after, options.groups, program, options.forecast)


def cpu_seconds(pid):
    """Of all its threads, to the nanosecond."""
    total = 0
    for task in os.listdir("/proc/%d/task" % pid):
        with open("/proc/%d/task/%s/schedstat" % (pid, task)) as file:
            total += int(file.read().split()[0])
    return total / 1e9


def resident_mib(pid, field="VmRSS:"):
    with open("/proc/%d/status" % pid) as file:
        for line in file:
            if line.startswith(field):
                return int(line.split()[1]) / 1024
    return 0.0


def steady(fleet, seconds):
    """(per cent of a core, resident MiB, private MiB) of each sentinel."""
    pids = [fleet.process_at(port).pid for port in fleet.sentinel_ports]
    before, began = [cpu_seconds(pid) for pid in pids], time.monotonic()
    time.sleep(seconds)
    took = time.monotonic() - began
    return [
        ((cpu_seconds(pid) - was) / took * 100, resident_mib(pid), resident_mib(pid, "RssAnon:"))
        for pid, was in zip(pids, before)
    ]


def disturbances(fleet: Groups) -> list[int]:
    """Elections, failovers and servers reported down so far, each from the sentinel that has seen the most."""
    logs = []
    for number in range(1, SENTINELS + 1):
        with open(os.path.join(fleet.dir, f"s{number}.log")) as file:
            logs.append(file.read())
    counts = [max(log.count(event) for log in logs) for event in ("+new-epoch", "+switch-master", "+sdown")]
    if fleet.vedette:
        replies = [ask(port, "INFO", timeout=30) for port in fleet.sentinel_ports]
        counts[0] = max(int(reply.split("raft_term:")[1].split()[0]) for reply in replies)
    return counts


def busy_table(systems: list[str], options: argparse.Namespace) -> str:
    text = "| | elections | failovers | `+sdown` | processor of the busiest sentinel, % of a core |\n|---|--:|--:|--:|--:|\n"
    for name in systems * options.runs:
        with groups_of(name, options) as fleet:
            before = disturbances(fleet)
            for number in range(options.busy):
                fleet.spawn(f"busy-{number}", ["sh", "-c", "while :; do :; done"])
            cpu = max(one[0] for one in steady(fleet, options.seconds))
            counts = " | ".join(str(now - was) for now, was in zip(disturbances(fleet), before))
        row = f"| {name} | {counts} | {cpu:.1f} |\n"
        print(row, end="", flush=True)
        text += row
    return text


def query_cost(fleet: Groups, index: int, idle_percent: float, seconds: float, *words: str) -> str:
    """One sentinel's CPU time for a query beyond its idle use, and the median time until the reply."""
    pid, connection = fleet.process_at(fleet.sentinel_ports[index]).pid, Connection(fleet.sentinel_ports[index], GIVE_UP_S)
    before, began, times = cpu_seconds(pid), time.monotonic(), []
    while not times or time.monotonic() - began < seconds:
        sent = time.monotonic()
        connection.call("SENTINEL", *words)
        times.append(time.monotonic() - sent)
        # Queries in quick succession could share one result.
        time.sleep(0.25)
    extra = cpu_seconds(pid) - before - idle_percent / 100 * (time.monotonic() - began)
    connection.close()
    return f"{extra / len(times) * 1000:.1f} | {statistics.median(times) * 1000:.1f}"


def forecast_table(systems: list[str], options: argparse.Namespace) -> str:
    text = "| | idle leader, % of a core | `FORECAST`: CPU time, ms | reply, ms | `STATUS`: CPU time, ms | reply, ms |\n|---|--:|--:|--:|--:|--:|\n"
    for name in systems * options.runs:
        with groups_of(name, options) as fleet:
            leader = json.loads(ask(fleet.sentinel_ports[0], "SENTINEL", "STATUS", timeout=GIVE_UP_S))["raft_leader"] - 1
            idle = steady(fleet, options.seconds)[leader][0]
            costs = [query_cost(fleet, leader, idle, options.seconds, *words) for words in (("FORECAST", "zone-1"), ("STATUS",))]
            forecast = json.loads(ask(fleet.sentinel_ports[leader], "SENTINEL", "FORECAST", "zone-1", timeout=GIVE_UP_S))
        failovers = sum(group["outcome"] == "failover" for group in forecast["groups"])
        row = f"| {name} | {idle:.1f} | {' | '.join(costs)} |\n"
        print(f"{row.strip()} forecast: {failovers} of {options.groups} groups fail over", flush=True)
        text += row
    return text


def publish(table: str, options: argparse.Namespace) -> None:
    command = f"python3 -m benches.sentinel.many_groups --groups {options.groups} --down-after {options.down_after} --runs {options.runs}"
    command += f" --busy {options.busy}" if options.busy else ""
    command += " --forecast" * options.forecast + " --no-storm" * options.no_storm + (" --earlier FILE" if options.earlier else "")
    command += f" --seconds {options.seconds:g}" + (f" --peer {options.peer}" if options.peer else "")
    text = f"\n`{command}`, {time.strftime('%Y-%m-%d')}, {os.cpu_count()} cores, {peer_version()}.\n\n{table}"
    print(text)


class Listener(threading.Thread):
    """Hears +switch-master of one sentinel; keeps when each group's first came."""

    def __init__(self, port, expected):
        super().__init__(daemon=True)
        self.connection = Connection(port, GIVE_UP_S)
        self.connection.call("SUBSCRIBE", "+switch-master")
        self.expected, self.heard = expected, {}

    def run(self):
        try:
            while len(self.heard) < self.expected:
                message = self.connection.reply()
                if message[0] == "message":
                    self.heard.setdefault(message[2].split()[0], time.monotonic())
        except (OSError, ValueError):
            pass


def storm_ms(fleet):
    """From the last kill to the last publication, less down-after; and the number of groups switched."""
    masters = [fleet.process_at(port).pid for port in fleet.masters]
    listeners = [Listener(port, len(fleet.names)) for port in fleet.sentinel_ports]
    for listener in listeners:
        listener.start()
    for pid in masters:
        os.kill(pid, signal.SIGKILL)
    killed = time.monotonic()
    for listener in listeners:
        listener.join(max(0.0, killed + GIVE_UP_S - time.monotonic()))
    switched = min(len(listener.heard) for listener in listeners)
    if switched < len(fleet.names):
        return None, switched
    last = max(max(listener.heard.values()) for listener in listeners)
    return (last - killed) * 1000 - fleet.down_after_ms, switched


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, default=60)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=20, help="of calm that are measured")
    parser.add_argument("--down-after", type=int, default=DEFAULT_DOWN_AFTER_MS, help="milliseconds")
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--no-storm", action="store_true")
    parser.add_argument("--busy", type=int, default=0, help="processes that keep the cores busy")
    parser.add_argument("--forecast", action="store_true", help="measure the cost of the forecast")
    parser.add_argument("--earlier", type=os.path.abspath, metavar="FILE", help="an earlier build of Vedette to compare with")
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    options = parser.parse_args()
    select_peer(options.peer)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # Thousands of bundled servers do not fit on a small host.
    systems = options.only or [name for name, (_, bundled) in SYSTEMS.items() if not (bundled and (options.busy or options.forecast))]
    ours = [name for name in systems if SYSTEMS[name][0]]
    if ours:
        build_vedette()
    systems = (ours if options.forecast else systems) + [name + EARLIER for name in ours if options.earlier]
    if options.forecast:
        publish(forecast_table(systems, options), options)
        return
    if options.busy:
        publish(busy_table(systems, options), options)
        return

    cost = {name: [] for name in systems}
    storms = {name: [] for name in systems}
    for run in range(options.runs):
        for name in systems:
            with groups_of(name, options) as fleet:
                measured = steady(fleet, options.seconds)
                cost[name] += measured
                text = ", ".join("%.2f %% %.1f MiB" % one[:2] for one in measured)
                if options.no_storm:
                    storm = ""
                else:
                    took, switched = storm_ms(fleet)
                    storms[name].append(took)
                    storm = "%d switched only" % switched if took is None else "%.0f ms after down-after" % took
                print("run %d  %-15s %s  %s" % (run + 1, name, text, storm), flush=True)

    text = "| | processor of a sentinel, median (largest), %% of a core | memory, median (largest), MiB | of which private, median | all masters die: last publication after down-after, ms |\n|---|---|---|---|---|\n".replace("%%", "%")
    for name in systems:
        cpu, memory = [one[0] for one in cost[name]], [one[1] for one in cost[name]]
        ended = [took for took in storms[name] if took is not None]
        missing = len(storms[name]) - len(ended)
        storm = "%.0f (%.0f to %.0f)" % (statistics.median(ended), min(ended), max(ended)) if ended else "none"
        storm += ", %d did not end" % missing if missing else ""
        text += "| %s | %.2f (%.2f) | %.1f (%.1f) | %.1f | %s |\n" % (
            name, statistics.median(cpu), max(cpu), statistics.median(memory), max(memory),
            statistics.median(one[2] for one in cost[name]), storm)
    publish(text, options)


if __name__ == "__main__":
    main()
