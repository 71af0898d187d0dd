"""How many questions a second one sentinel answers on one connection, beside Redis Sentinel.

    python3 -m benches.sentinel.sentinel_queries [--runs 5] [--requests 50000] [--groups 1000]

redis-benchmark with one connection asks `SENTINEL GET-MASTER-ADDR-BY-NAME` (one request at a time, and sixteen in a
row), and `SENTINEL MASTERS` with many groups, as redis-py asks it on every new connection. Both systems run at the same
time and are asked in turns. One client that waits for each answer measures above all where the kernel puts the two processes, so that
case comes twice: both on one processor, and on one each. The groups are some redis-servers, each under ten loopback addresses: sentinels greet
each other through every group, so one server for all of them would send every greeting a thousand times.
"""

import argparse
import csv
import io
import os
import shutil
import statistics
import subprocess
import tempfile
import time

from tests.lab.fleet import GROUP
from tests.lab.programs import VEDETTE
from benches.lib.local import Connection, ask, free_ports
from tests.lab.resp import wait_for
from tests.lab.programs import build_vedette

SYSTEMS = ["vedette", "redis-sentinel"]
GROUPS_OF_A_SERVER = 10


def rate(port, pipeline, requests, words, processors):
    argv = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(port), "-c", "1", "-P", str(pipeline), "-n", str(requests), "--csv"]
    pin = lambda: os.sched_setaffinity(0, processors)
    out = subprocess.run(argv + words, capture_output=True, text=True, check=True, preexec_fn=pin).stdout
    rows = [row for row in csv.reader(io.StringIO(out)) if len(row) > 1 and row[1].replace(".", "", 1).isdigit()]
    return float(rows[-1][1])


def pin(pid, processors):
    for thread in os.listdir("/proc/%d/task" % pid):
        os.sched_setaffinity(int(thread), processors)


def processor_seconds(pid):
    with open("/proc/%d/stat" % pid) as file:
        fields = file.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--requests", type=int, default=50000)
    parser.add_argument("--groups", type=int, default=1000)
    options = parser.parse_args()
    build_vedette()
    folder = tempfile.mkdtemp(prefix="sentinel-queries-")
    first_port, second_port, data, *others = free_ports(3 + (options.groups - 1) // GROUPS_OF_A_SERVER)
    ports = dict(zip(SYSTEMS, (first_port, second_port)))
    processes = {}

    def start(name, argv):
        with open(os.path.join(folder, name + ".log"), "wb") as log:
            processes[name] = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=folder)

    try:
        # All loopback addresses, so that one server can be as many masters; others are refused by protected mode.
        def start_data(port):
            start("data-%d" % port, ["redis-server", "--port", str(port), "--bind", "*", "--save", "", "--appendonly", "no", "--dir", folder])
            wait_for("the data server answers", lambda: ask(port, "PING") == "PONG", 15)

        start_data(data)
        yaml = os.path.join(folder, "sentinel.yaml")
        with open(yaml, "w") as file:
            file.write(
                'id: 1\nport: %d\ndir: %s\npeers: [{ id: 1, address: "127.0.0.1:%d" }]\n'
                "masters: [{ name: %s, address: 127.0.0.1:%d, quorum: 1, down-after-milliseconds: 30000 }]\n"
                % (ports["vedette"], os.path.join(folder, "vedette"), ports["vedette"], GROUP, data))
        start("vedette", [VEDETTE, "sentinel", "--config", yaml])
        conf = os.path.join(folder, "sentinel.conf")
        with open(conf, "w") as file:
            file.write("port %d\nbind 127.0.0.1\ndir %s\nsentinel monitor %s 127.0.0.1 %d 1\n" % (
                ports["redis-sentinel"], folder, GROUP, data))
        start("redis-sentinel", ["redis-server", conf, "--sentinel"])
        address = ["127.0.0.1", str(data)]
        for name, port in ports.items():
            wait_for("%s names the master" % name, lambda: ask(port, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP) == address, 30)
        time.sleep(2)

        query = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP]
        # Where the client runs, and where the sentinels do.
        every = os.sched_getaffinity(0)
        first, last = {min(every)}, {max(every)}
        cases = [("GET-MASTER-ADDR-BY-NAME, one at a time, one processor", 1, options.requests, query, first, first),
                 ("GET-MASTER-ADDR-BY-NAME, one at a time, a processor each", 1, options.requests, query, first, last),
                 ("GET-MASTER-ADDR-BY-NAME, pipeline 16", 16, options.requests * 4, query, every, every)]
        found = {}

        def measure(what, pipeline, requests, words, client, sentinels):
            for name in SYSTEMS:
                pin(processes[name].pid, sentinels)
            for run in range(options.runs):
                for name in SYSTEMS if run % 2 == 0 else reversed(SYSTEMS):
                    begin = processor_seconds(processes[name].pid)
                    answers = rate(ports[name], pipeline, requests, words, client)
                    cost = (processor_seconds(processes[name].pid) - begin) / requests * 1e6
                    found.setdefault((what, name), []).append((answers, cost))
                    print("run %d  %-58s %-15s %9.0f a second, %.1f us each" % (run + 1, what, name, answers, cost), flush=True)

        for case in cases:
            measure(*case)
        for port in others:
            start_data(port)
        servers = [data] + others
        for name, port in ports.items():
            connection = Connection(port, 30)
            for group in range(1, options.groups):
                server, address = divmod(group, GROUPS_OF_A_SERVER)
                connection.call("SENTINEL", "MONITOR", "group-%d" % group, "127.0.0.%d" % (1 + address), servers[server], 1)
            connection.close()
            wait_for("%s has all groups" % name, lambda: len(ask(port, "SENTINEL", "MASTERS", timeout=10) or []) == options.groups, 60)
        time.sleep(5)
        cases.append(("MASTERS, %d groups" % options.groups, 1, max(options.requests // 100, 20), ["SENTINEL", "MASTERS"], every, every))
        measure(*cases[-1])
    finally:
        for process in processes.values():
            if process.poll() is None:
                process.kill()
            process.wait()
        shutil.rmtree(folder, ignore_errors=True)

    version = subprocess.run(["redis-server", "--version"], capture_output=True, text=True).stdout.split("v=")[1].split()[0]
    text = "\n`python3 -m benches.sentinel.sentinel_queries --runs %d --requests %d --groups %d`, %s, %d cores shared with the client, Redis %s.\n" % (
        options.runs, options.requests, options.groups, time.strftime("%Y-%m-%d"), os.cpu_count(), version)
    text += "One connection; medians: answers a second, and processor time of the sentinel per answer.\n\n"
    text += "| | vedette | redis-sentinel | ratio | processor time, vedette | redis-sentinel |\n|---|---|---|---|---|---|\n"
    for what, *_ in cases:
        (ours, our_cost), (theirs, their_cost) = (
            [statistics.median(column) for column in zip(*found[what, name])] for name in SYSTEMS)
        text += "| %s | %.0f | %.0f | %.2f | %.1f µs | %.1f µs |\n" % (what, ours, theirs, ours / theirs, our_cost, their_cost)
    print(text)


if __name__ == "__main__":
    main()
