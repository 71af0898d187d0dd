"""Measures the outage a client sees when the master fails, for three systems in one run.

    python3 -m benches.failover.outage [--runs 5] [--down-after 1000] [--only redis-sentinel] [--peer redis8] [--earlier FILE]

Outage: from the fault to the first acknowledged write at another server than the failed one, at the
address the sentinels publish. The client is one loop of small writes with a deadline of 100 ms; after
an error it asks every sentinel in turn, as Sentinel clients do. The third fault kills the sentinel that leads
together with the master; Redis Sentinel has none before there is a failover, so its first one dies. Systems alternate, so that a noisy
minute of the machine meets all of them.
"""

import argparse
import os
import signal
import statistics
import sys
import time

from benches.lib import earlier
from benches.lib.local import Connection, LocalFleet
from tests.lab.resp import ReplyError
from tests.lab.programs import PEER_HELP, PEERS, VEDETTE, build_vedette, peer_version, select_peer

# name: (our sentinels, our data servers)
SYSTEMS = {
    "vedette": (True, True),
    "vedette+redis": (True, False),
    "redis-sentinel": (False, False),
}
TOGETHER = "kill -9 with the leader"
FAULTS = {"kill -9": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP, TOGETHER: signal.SIGKILL}
WRITE_DEADLINE_S = 0.1
GIVE_UP_S = 60


class Writer:
    """Writes in a loop; keeps the number of the last write that was acknowledged."""

    def __init__(self, fleet):
        self.fleet, self.connection, self.port, self.sent, self.acked = fleet, None, None, 0, 0

    def once(self):
        """The port that acknowledged, or None."""
        try:
            if self.connection is None:
                self.port = self.fleet.published_port()
                if self.port is None:
                    time.sleep(0.005)
                    return None
                self.connection = Connection(self.port, WRITE_DEADLINE_S)
            self.sent += 1
            if self.connection.call("SET", "bench:last", self.sent) == "OK":
                self.acked = self.sent
                return self.port
        except (OSError, ReplyError, ValueError):
            pass
        self.drop()
        time.sleep(0.005)
        return None

    def drop(self):
        if self.connection is not None:
            self.connection.close()
            self.connection = None


def outage_ms(vedette, bundled, down_after_ms, fault, durability="async", program=VEDETTE):
    with LocalFleet(vedette, bundled, down_after_ms, durability, program) as fleet:
        writer, failed = Writer(fleet), fleet.data_ports[0]
        calm = time.monotonic() + 1
        while time.monotonic() < calm or writer.once() != failed:
            if time.monotonic() > calm + 20:
                raise TimeoutError("no write was acknowledged before the fault")
            writer.once()
        victims = [failed]
        if fault == TOGETHER:
            victims.append(fleet.leader().port)
        while writer.once() != failed:
            pass
        fault_at = time.monotonic()
        for victim in victims:
            os.kill(fleet.process_at(victim).pid, FAULTS[fault])
        while time.monotonic() < fault_at + GIVE_UP_S:
            port = writer.once()
            if port is not None and port != failed:
                return (time.monotonic() - fault_at) * 1000
        raise TimeoutError("no write was acknowledged within %d s after the fault" % GIVE_UP_S)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--down-after", type=int, default=1000, help="milliseconds")
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--fault", choices=FAULTS, action="append")
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    earlier.add_option(parser)
    options = parser.parse_args()
    select_peer(options.peer)
    systems = earlier.variants(SYSTEMS, options.only or list(SYSTEMS), options.earlier)
    if any(system["vedette"] for system in systems.values()):
        build_vedette()

    found = {(fault, name): [] for fault in FAULTS for name in systems}
    failures = 0
    for run in range(options.runs):
        for fault in options.fault or FAULTS:
            for name in systems:
                try:
                    took = outage_ms(**systems[name], down_after_ms=options.down_after, fault=fault)
                    found[fault, name].append(took)
                    print("run %d  %-22s %-15s %7.0f ms" % (run + 1, fault, name, took), flush=True)
                except TimeoutError as error:
                    failures += 1
                    print("run %d  %-22s %-15s %s" % (run + 1, fault, name, error), flush=True)

    peer = " --peer " + options.peer if options.peer else ""
    text = "\n`python3 -m benches.failover.outage --runs %d --down-after %d%s`, %s, %d cores, %s.\n" % (
        options.runs, options.down_after, peer, time.strftime("%Y-%m-%d"), os.cpu_count(), peer_version())
    text += "Outage of one writing client in milliseconds: median (smallest to largest) of the runs that ended.\n\n"
    text += "| fault | " + " | ".join(systems) + " |\n|---|" + "---|" * len(systems) + "\n"
    for fault in options.fault or FAULTS:
        cells = []
        for name in systems:
            times = found[fault, name]
            missing = options.runs - len(times)
            cell = "%.0f (%.0f to %.0f)" % (statistics.median(times), min(times), max(times)) if times else "none"
            cells.append(cell + (", %d did not end" % missing if missing else ""))
        text += "| %s | %s |\n" % (fault, " | ".join(cells))
    print(text)
    for fault in FAULTS:
        print(earlier.ratios(fault, {name: found[fault, name] for name in systems}), end="")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
