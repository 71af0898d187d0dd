"""Measures the write gap of a planned switchover, for three systems in one run.

    python3 -m benches.failover.switchover [--runs 20] [--only redis-sentinel] [--peer redis8] [--earlier FILE]

Gap: from the last write that the old master acknowledged to the first that the new one did. One client
writes numbers in a loop, each with a key of its own; on READONLY or a closed connection it asks the
sentinels at once and goes on at the address they publish, and a second connection tells it of
+switch-master. Another answer than those counts as a failed write. After each switch every write that was ever
acknowledged is looked for on the new master. Systems alternate, so that a noisy minute of the machine
meets all of them.
"""

import argparse
import os
import select
import statistics
import sys
import time

from benches.lib import earlier
from tests.lab.fleet import GROUP
from benches.lib.local import Connection, LocalFleet, ask, info
from tests.lab.resp import ReplyError, wait_for
from tests.lab.programs import PEER_HELP, PEERS, build_vedette, peer_version, select_peer

# name: (our sentinels, our data servers)
SYSTEMS = {
    "vedette": (True, True),
    "vedette+redis": (True, False),
    "redis-sentinel": (False, False),
}
WRITE_DEADLINE_S = 5
GIVE_UP_S = 60
LOAD_S = 0.4


class Client:
    """Writes as fast as answers come, and follows the master as Sentinel clients do."""

    def __init__(self, fleet):
        self.fleet, self.connection, self.port, self.sent = fleet, None, None, 0
        self.acked, self.failed, self.refused = [], [], 0
        self.sentinel_ports = {}
        self.subscription = Connection(fleet.sentinel_ports[0], GIVE_UP_S)
        self.subscription.call("SUBSCRIBE", "+switch-master")

    def switched(self):
        """A +switch-master that has come: the port it names."""
        port = None
        while select.select([self.subscription.socket], [], [], 0)[0]:
            kind, _, text = self.subscription.reply()
            if kind == "message":
                port = int(text.split()[4])
        return port

    def published(self):
        for port in self.fleet.sentinel_ports:
            try:
                if port not in self.sentinel_ports:
                    self.sentinel_ports[port] = Connection(port, 1)
                found = self.sentinel_ports[port].call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP)
                if found:
                    return int(found[1])
            except (OSError, ReplyError, ValueError):
                self.sentinel_ports.pop(port, None)
        return None

    def write(self):
        """One attempt; the port that acknowledged, or None."""
        try:
            if self.connection is None:
                self.port = self.switched() or self.published()
                if self.port is None:
                    return None
                self.connection = Connection(self.port, WRITE_DEADLINE_S)
            self.sent += 1
            if self.connection.call("SET", "write:%d" % self.sent, self.sent) == "OK":
                self.acked.append(self.sent)
                return self.port
        except ReplyError as error:
            if str(error).startswith("READONLY"):
                self.refused += 1
            else:
                self.failed.append(str(error))
        except TimeoutError:
            self.failed.append("no answer for %d s" % WRITE_DEADLINE_S)
        except (ConnectionError, ValueError):
            pass
        self.drop()
        # A refused write is tried again at once, but not in a busy loop that starves the servers.
        time.sleep(0.001)
        return None

    def drop(self):
        if self.connection is not None:
            self.connection.close()
            self.connection = None


def settle(fleet, master):
    def follow():
        return all(
            (found := info(port, "replication")).get("master_link_status") == "up" and found.get("master_port") == str(master)
            for port in fleet.data_ports if port != master
        )

    wait_for("the others follow %d" % master, follow, 60)
    wait_for("no failover is open", lambda: not any(
        "failover_in_progress" in str(ask(port, "SENTINEL", "MASTER", GROUP)) for port in fleet.sentinel_ports), 60)


def switch(fleet, client):
    """One switchover under load: (gap in ms, writes lost)."""
    calm = time.monotonic() + LOAD_S
    old = None
    while time.monotonic() < calm or old is None:
        old = client.write()
    asked = False
    for port in fleet.sentinel_ports:
        asked = asked or ask(port, "SENTINEL", "FAILOVER", GROUP, timeout=2) == "OK"
        if asked:
            break
    if not asked:
        raise TimeoutError("no sentinel began the switchover")
    last, give_up = time.monotonic(), time.monotonic() + GIVE_UP_S
    while True:
        port = client.write()
        now = time.monotonic()
        if port == old:
            last = now
        elif port is not None:
            gap = (now - last) * 1000
            break
        elif now > give_up:
            raise TimeoutError("no write was acknowledged within %d s" % GIVE_UP_S)
    after = time.monotonic() + LOAD_S
    while time.monotonic() < after:
        client.write()
    settle(fleet, port)
    reader, lost = Connection(port, 5), 0
    for start in range(0, len(client.acked), 500):
        keys = ["write:%d" % number for number in client.acked[start : start + 500]]
        lost += sum(value is None for value in reader.call("MGET", *keys))
    reader.close()
    client.acked = []
    return gap, lost


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=20, help="switchovers of each system")
    parser.add_argument("--down-after", type=int, default=5000, help="milliseconds")
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    parser.add_argument("--peer", choices=PEERS, help=PEER_HELP)
    earlier.add_option(parser)
    options = parser.parse_args()
    select_peer(options.peer)
    systems = earlier.variants(SYSTEMS, options.only or list(SYSTEMS), options.earlier)
    if any(system["vedette"] for system in systems.values()):
        build_vedette()

    gaps = {name: [] for name in systems}
    lost, failed, refused, unfinished = ({name: 0 for name in systems} for _ in range(4))
    fleets = {}
    try:
        clients = {}
        for name in systems:
            fleets[name] = LocalFleet(**systems[name], down_after_ms=options.down_after)
            fleets[name].start()
            clients[name] = Client(fleets[name])
        for run in range(options.runs):
            for name in systems:
                client = clients[name]
                before = len(client.failed)
                try:
                    gap, gone = switch(fleets[name], client)
                    gaps[name].append(gap)
                    lost[name] += gone
                    new = len(client.failed) - before
                    print("run %d  %-15s %8.1f ms, %d lost, %d failed %s" % (
                        run + 1, name, gap, gone, new, client.failed[before:][:2]), flush=True)
                except TimeoutError as error:
                    unfinished[name] += 1
                    print("run %d  %-15s %s" % (run + 1, name, error), flush=True)
        for name in systems:
            failed[name], refused[name] = len(clients[name].failed), clients[name].refused
    finally:
        for fleet in fleets.values():
            fleet.stop()

    peer = " --peer " + options.peer if options.peer else ""
    text = "\n`python3 -m benches.failover.switchover --runs %d%s`, %s, %d cores, %s.\n" % (
        options.runs, peer, time.strftime("%Y-%m-%d"), os.cpu_count(), peer_version())
    text += "Write gap of one client in milliseconds; lost: acknowledged and not on the new master.\n\n"
    text += "| | median | smallest | largest | writes lost | failed otherwise than by READONLY or a closed connection | not finished |\n"
    text += "|---|---|---|---|---|---|---|\n"
    for name in systems:
        times = gaps[name] or [float("nan")]
        text += "| %s | %.1f | %.1f | %.1f | %d | %d | %d |\n" % (
            name, statistics.median(times), min(times), max(times), lost[name], failed[name], unfinished[name])
    print(text)
    print(earlier.ratios("write gap", gaps), end="")
    ours = [name for name in systems if systems[name]["vedette"]]
    sys.exit(1 if any(lost[name] or failed[name] or unfinished[name] for name in ours) else 0)


if __name__ == "__main__":
    main()
