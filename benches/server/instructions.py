"""Instructions per request for ten common commands. Fails if one needs over 3% more than in the recorded baseline.

    python3 -m benches.server.instructions             compares with benches/server/instructions.json
    python3 -m benches.server.instructions --record    replaces that baseline

The server runs under Valgrind's Callgrind, so other load does not change the counts. One client sends pipelines of 16. The
counters are reset before each command's requests, which excludes the start and the filling of keys. They cover the I/O thread,
which parses, runs and answers the requests. The work of the other threads depends on the elapsed time. The kernel and cache
misses are not counted either.

Each server draws its own hash seed, and an unlucky one adds several percent to a command. A command is therefore judged by its
lowest count on up to three servers. A change of the code raises all three.

Counts are comparable only with the same compilers, C library, Valgrind and CPU features. The baseline records those, and the
comparison fails if they differ.
"""

import argparse
import contextlib
import json
import os
import platform
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benches.lib.local import ask, free_ports
from tests.lab.programs import ROOT, VEDETTE, build_vedette
from tests.lab.resp import encode, wait_for

BASELINE = Path(__file__).with_suffix(".json")
RISE_MAX = 0.03
SERVERS_MAX = 3
PIPELINE = 16
KEYS = 8000
TIMEOUT_SECONDS = 300
# Callgrind appends the number of the thread to the name of a profile.
MAIN_THREAD = "-01"
# Each runs once for each of `KEYS` numbers, which replace `#`. `@` is a value. The reads use the keys of earlier writes.
COMMANDS = (
    "SET key:# @",
    "GET key:#",
    "INCR counter:#",
    "EXPIRE key:# 100000",
    "HSET hash field:# @",
    "SADD set member:#",
    "ZADD zset # member:#",
    "LPUSH list @",
    "LRANGE list 0 99",
    "LPOP list",
)
# The C library and the server select code by these. Valgrind hides newer features, such as AVX-512.
CPU_FEATURES = {"sse4_2", "avx", "avx2", "bmi2", "asimd", "atomics", "crc32"}
SERVER_FLAGS = (
    *("--bind", "127.0.0.1", "--save", "", "--appendonly", "no"),
    # The slow log would otherwise add more work on a slower machine.
    *("--slowlog-log-slower-than", str(TIMEOUT_SECONDS * 1_000_000)),
    # One client does not use it, and Valgrind supports it only in part.
    *("--io-uring", "no"),
)


def environment() -> dict[str, str]:
    """What changes the counts of the same source code."""
    # Compilers leave their versions in the binary, which may have been built elsewhere.
    compilers = re.findall(rb"\0((?:rustc version|GCC:|clang version) [ -~]+)(?=\0)", Path(VEDETTE).read_bytes())
    return {
        "architecture": platform.machine(),
        "cpu_features": " ".join(sorted(CPU_FEATURES.intersection(Path("/proc/cpuinfo").read_text().split()))),
        "compilers": "; ".join(sorted({name.decode() for name in compilers})),
        "c_library": " ".join(platform.libc_ver()),
        "valgrind": subprocess.run(["valgrind", "--version"], capture_output=True, text=True, check=True).stdout.strip(),
    }


class CountedServer:
    def __init__(self, running: contextlib.ExitStack, directory: Path) -> None:
        (port,) = free_ports(1)
        self.output, self.dumps = directory / "callgrind.out", 0
        self.vgdb_prefix = f"--vgdb-prefix={directory}/vgdb"
        valgrind = ["valgrind", "--quiet", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={self.output}", self.vgdb_prefix]
        server = [VEDETTE, "server", "--port", str(port), "--dir", str(directory), *SERVER_FLAGS]
        log = directory / "log"
        with log.open("wb") as file:
            self.process = subprocess.Popen(valgrind + server, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        running.callback(self.process.wait)
        running.callback(self.process.kill)
        wait_for("the server starts", lambda: self.process.poll() is not None or ask(port, "PING", timeout=10) == "PONG", TIMEOUT_SECONDS)
        if self.process.poll() is not None:
            sys.exit(f"the server exited under Valgrind:\n{log.read_text()}")
        self.connection = running.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS))
        self.replies = running.enter_context(self.connection.makefile("rb"))

    def read_reply(self) -> None:
        line = self.replies.readline()
        if line[:1] in (b"", b"-") or line[1:2] == b"-":
            sys.exit(f"a request failed or found no data: {line!r}")
        if line[:1] == b"$":
            self.replies.read(int(line[1:]) + 2)
        elif line[:1] == b"*":
            for _ in range(int(line[1:])):
                self.read_reply()

    def run(self, pipeline: bytes) -> None:
        # The server reads the wall clock at most once per millisecond. With this pause, every pipeline does.
        time.sleep(0.001)
        self.connection.sendall(pipeline)
        for _ in range(PIPELINE):
            self.read_reply()

    def take_count(self) -> int:
        """The I/O thread's instructions since the last call."""
        vgdb = ["vgdb", self.vgdb_prefix, f"--pid={self.process.pid}", "dump"]
        subprocess.run(vgdb, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT_SECONDS, check=True)
        self.dumps += 1
        profiles = self.output.parent.glob(f"{self.output.name}.{self.dumps}-*")
        # The I/O thread is by far the busiest, apart from the main thread's timers on an overloaded machine.
        return max(int(path.read_text().rsplit("\ntotals:", 1)[1]) for path in profiles if not path.name.endswith(MAIN_THREAD))


def pipelines(command: str) -> Iterator[bytes]:
    numbers = random.Random(command).sample(range(KEYS), KEYS)
    requests = [encode(*command.replace("#", f"{number:012}").replace("@", "x" * 64).split()) for number in numbers]
    return (b"".join(requests[at : at + PIPELINE]) for at in range(0, KEYS, PIPELINE))


def measure(directory: Path) -> dict[str, float]:
    counts = {}
    with contextlib.ExitStack() as running:
        server = CountedServer(running, directory)
        for command in COMMANDS:
            # The first pass creates the keys, or warms up. The cost of a growing table depends on the random hash seed.
            for pipeline in pipelines(command):
                server.run(pipeline)
            server.take_count()
            for pipeline in pipelines(command):
                server.run(pipeline)
            counts[command.split()[0]] = round(server.take_count() / KEYS, 1)
    return counts


def risen(counts: dict[str, float], baseline: dict[str, float]) -> list[str]:
    return [name for name, count in counts.items() if count / baseline[name] - 1 > RISE_MAX]


def lowest_counts(directory: Path, baseline: dict[str, float] | None) -> dict[str, float]:
    counts = measure(directory)
    for _ in range(SERVERS_MAX - 1):
        if baseline is None or not (names := risen(counts, baseline)):
            break
        print(f"Measuring again for {', '.join(f'{name} ({counts[name]:,.0f})' for name in names)}", flush=True)
        counts = {name: min(count, counts[name]) for name, count in measure(directory).items()}
    return counts


def read_baseline(current: dict[str, str]) -> dict[str, float]:
    """Exits if the baseline is missing or not comparable."""
    if not BASELINE.exists():
        sys.exit(f"{BASELINE} is missing: record it from a release build with --record")
    baseline = json.loads(BASELINE.read_text())
    recorded = baseline["environment"]
    differences = [f"  {name}: {recorded.get(name)} in the baseline, {value} here\n" for name, value in current.items() if recorded.get(name) != value]
    if differences:
        sys.exit(
            f"the baseline is not comparable:\n{''.join(differences)}"
            f"Make a release build of the commit that last changed {BASELINE.name} on this machine, and run\n"
            "`VEDETTE_BIN=THAT_BINARY python3 -m benches.server.instructions --record`. Then compare again."
        )
    if missing := [command.split()[0] for command in COMMANDS if command.split()[0] not in baseline["instructions"]]:
        sys.exit(f"the baseline lacks {', '.join(missing)}: record it again with --record")
    return baseline["instructions"]


def compare(counts: dict[str, float], baseline: dict[str, float]) -> None:
    changes = {name: count / baseline[name] - 1 for name, count in counts.items()}
    print("| Instructions per request | Baseline | Now | Change |\n|---|--:|--:|--:|")
    for name, count in counts.items():
        print(f"| `{name}` | {baseline[name]:,.0f} | {count:,.0f} | {changes[name]:+.2%} |")
    if fallen := [name for name, change in changes.items() if change < -RISE_MAX]:
        print(f"\nOver {RISE_MAX:.0%} fewer for {', '.join(fallen)}. Use --record, so that a later rise is noticed.")
    if names := risen(counts, baseline):
        sys.exit(f"\nOver {RISE_MAX:.0%} more for {', '.join(names)}. Find the cause with --keep, or accept it with --record.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--record", action="store_true", help="replace the baseline")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the profiles for callgrind_annotate; callgrind.out.2N-THREAD is the Nth command's")
    options = parser.parse_args()
    if subprocess.run([os.path.join(ROOT, "tests", "support", "requirements"), "install", "valgrind"], check=False).returncode:
        sys.exit("this benchmark needs Valgrind")
    build_vedette()
    current = environment()
    baseline = None if options.record else read_baseline(current)
    with tempfile.TemporaryDirectory(prefix="instructions-") as temporary:
        directory = (options.keep or Path(temporary)).absolute()
        directory.mkdir(parents=True, exist_ok=True)
        counts = lowest_counts(directory, baseline)
    if baseline is None:
        BASELINE.write_text(json.dumps({"environment": current, "instructions": counts}, indent=2) + "\n")
        print(BASELINE.read_text(), end="")
    else:
        compare(counts, baseline)


if __name__ == "__main__":
    main()
