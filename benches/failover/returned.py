"""Measures how long a stock master that was replaced goes on being a master once it is back.

    python3 -m benches.failover.returned [--runs 5] [--only redis-sentinel]

Two ways to return: "resumed" was stopped by SIGSTOP and is the same process with the same clients; "restarted" was
killed and comes back as its configuration has it, as a master. Time: from SIGCONT, or from the first PONG after the
start, until ROLE says that it is a replica. Until then it acknowledges what nobody will keep. Systems alternate.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import time

from benches.lib.local import LocalFleet, ask
from tests.lab.resp import wait_for
from tests.lab.programs import build_vedette

SYSTEMS = {"vedette+redis": True, "redis-sentinel": False}
WAYS = ["resumed", "restarted"]
AWAY_S = 2
GIVE_UP_S = 60


def demoted_ms(vedette, down_after_ms, way):
    with LocalFleet(vedette, False, down_after_ms) as fleet:
        old = fleet.data_ports[0]
        process = fleet.process_at(old)
        os.kill(process.pid, signal.SIGSTOP if way == "resumed" else signal.SIGKILL)
        wait_for("another master is published", lambda: fleet.published_port() not in (None, old), GIVE_UP_S)
        time.sleep(AWAY_S)
        if way == "resumed":
            os.kill(process.pid, signal.SIGCONT)
        else:
            process.wait()
            fleet.start_data(fleet.data[0])
            give_up = time.monotonic() + GIVE_UP_S
            while ask(old, "PING") != "PONG":
                if time.monotonic() > give_up:
                    raise TimeoutError("the old master did not start again")
                time.sleep(0.002)
        back = time.monotonic()
        while time.monotonic() < back + GIVE_UP_S:
            role = ask(old, "ROLE")
            if role and role[0] == "slave":
                return (time.monotonic() - back) * 1000
            time.sleep(0.002)
        raise TimeoutError("still a master %d s after its return" % GIVE_UP_S)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--down-after", type=int, default=1000, help="milliseconds")
    parser.add_argument("--only", choices=SYSTEMS, action="append")
    options = parser.parse_args()
    systems = options.only or list(SYSTEMS)
    if any(SYSTEMS[name] for name in systems):
        build_vedette()

    found = {(way, name): [] for way in WAYS for name in systems}
    failures = 0
    for run in range(options.runs):
        for way in WAYS:
            for name in systems:
                try:
                    took = demoted_ms(SYSTEMS[name], options.down_after, way)
                    found[way, name].append(took)
                    print("run %d  %-10s %-15s %7.0f ms" % (run + 1, way, name, took), flush=True)
                except TimeoutError as error:
                    failures += 1
                    print("run %d  %-10s %-15s %s" % (run + 1, way, name, error), flush=True)

    version = subprocess.run(["redis-server", "--version"], capture_output=True, text=True).stdout.split()[2]
    text = "\n`python3 -m benches.failover.returned --runs %d --down-after %d`, %s, %d cores, Redis %s.\n" % (
        options.runs, options.down_after, time.strftime("%Y-%m-%d"), os.cpu_count(), version.removeprefix("v="))
    text += "Milliseconds from the return to being a replica: median (smallest to largest) of the runs that ended.\n\n"
    text += "| the old master was | " + " | ".join(systems) + " |\n|---|" + "---|" * len(systems) + "\n"
    for way in WAYS:
        cells = []
        for name in systems:
            times = found[way, name]
            missing = options.runs - len(times)
            cell = "%.0f (%.0f to %.0f)" % (statistics.median(times), min(times), max(times)) if times else "none"
            cells.append(cell + (", %d did not end" % missing if missing else ""))
        text += "| %s | %s |\n" % (way, " | ".join(cells))
    print(text)
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
