"""CPU time of GET and SET by value size, divided by that of the better of Redis 8.8 and Valkey 9.1.

    python3 -m benches.server.large_values [--only SETUP ...] [--sizes BYTES ...] [--runs 3] [--megabytes 400]

plain      one server
pipeline   the same, with a pipeline of 16
tls        one server with TLS
aof        one server with an AOF; the time includes its rewrites
installed  a master and two replicas with an AOF each, under three sentinels; the time is that of all three servers
proxy      the same behind the transparent proxy, or HAProxy for the peers; the time includes the proxy

The client is valkey-benchmark, with up to 50 connections and as many keys as take 100 MB. Each round moves --megabytes.
"""

import argparse
import contextlib
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace

from benches.lib.cost import SERVERS, ratio, select_both_peers
from benches.lib.data_server import (
    DataServer,
    Figures,
    caption,
    in_turns,
    processor_seconds,
    table,
)
from benches.lib.installed import (
    BACKGROUND_WORK,
    TIMEOUT_SECONDS,
    InstalledGroup,
    children_seconds,
)
from benches.lib.local import free_ports
from benches.proxy.transparent import TRANSPARENT, haproxy, vedette_proxy
from tests.lab.fleet import GROUP
from tests.lab.programs import build_vedette
from tests.lab.resp import wait_for

SIZES = (1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000)
SETUPS = ("plain", "pipeline", "tls", "aof", "installed", "proxy")
DATA_BYTES = 100_000_000
REQUESTS_MAX = 50_000
KEYS_MAX = 1000
CLIENTS_MAX = 50
PIPELINE = 16


@dataclass
class System:
    client_flags: list[str]
    call: Callable[..., object]
    # Waits for background work, and returns the CPU time so far.
    seconds: Callable[[], float]


def tls_flags(running: contextlib.ExitStack, port: int) -> list[str]:
    folder = running.enter_context(tempfile.TemporaryDirectory(prefix="bench-"))
    key, certificate = f"{folder}/key", f"{folder}/certificate"
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=localhost"]
    subprocess.run(["openssl", *request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    return ["--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]


def single_server(running: contextlib.ExitStack, name: str, setup: str) -> System:
    (tls_port,) = free_ports(1)
    flags = tls_flags(running, tls_port) if setup == "tls" else ["--appendonly", "yes"] if setup == "aof" else []
    server = running.enter_context(DataServer(name, *flags))

    def seconds() -> float:
        wait_for("the rewrite ends", lambda: all(server.info("persistence")[it] == "0" for it in BACKGROUND_WORK), TIMEOUT_SECONDS)
        return processor_seconds(server.process) + children_seconds(server.process)

    client_flags = ["-p", str(tls_port), "--tls", "--insecure"] if setup == "tls" else ["-p", str(server.port)]
    return System(client_flags, server.call, seconds)


def group(running: contextlib.ExitStack, name: str, setup: str) -> System:
    servers = InstalledGroup(running, name)
    port, proxies = servers.port, []
    if setup == "proxy":
        proxy = vedette_proxy(GROUP, servers.fleet, *TRANSPARENT) if name == "vedette" else haproxy(port)
        port, pid = running.enter_context(proxy)
        proxies.append(SimpleNamespace(pid=pid))

    def seconds() -> float:
        servers.wait_for_replicas()
        servers.wait_for_rewrites()
        return sum(servers.cpu_seconds()) + sum(map(processor_seconds, proxies))

    return System(["-p", str(port)], servers.call, seconds)


def microseconds(system: System, test: str, size: int, pipeline: int, total_bytes: int) -> float:
    keys = min(DATA_BYTES // size, KEYS_MAX)
    clients = max(1, min(keys // pipeline, CLIENTS_MAX))
    requests = max(min(total_bytes // size, REQUESTS_MAX), clients * pipeline)
    shape = ["-t", test, "-d", size, "-r", keys, "-c", clients, "-P", pipeline, "-n", requests]
    before = system.seconds()
    subprocess.run(["valkey-benchmark", "-q", *system.client_flags, *map(str, shape)], check=True, capture_output=True)
    return (system.seconds() - before) * 1e6 / requests


def measure(figures: Figures, setup: str, options: argparse.Namespace) -> None:
    pipeline = PIPELINE if setup == "pipeline" else 1
    with contextlib.ExitStack() as running:
        start = group if setup in ("installed", "proxy") else single_server
        systems = {name: start(running, name, setup) for name in SERVERS}
        for size in options.sizes:
            if size * pipeline > DATA_BYTES:
                continue
            for system in systems.values():
                system.call("FLUSHALL")
                microseconds(system, "set", size, pipeline, 3 * min(DATA_BYTES, KEYS_MAX * size))
            for run in range(options.runs):
                for test in ("get", "set"):
                    for name in in_turns(SERVERS, run):
                        cost = microseconds(systems[name], test, size, pipeline, options.megabytes * 10**6)
                        figures.note(name, f"{setup} {test} {size}", cost)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=SETUPS, default=SETUPS)
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=400)
    options = parser.parse_args()
    build_vedette()
    select_both_peers()
    figures = Figures(SERVERS)
    for setup in options.only:
        measure(figures, setup, options)

    def cell(setup: str, size: int) -> str:
        rows = [f"{setup} {test} {size}" for test in ("get", "set")]
        ratios = (ratio({name: figures.median(name, row) for name in SERVERS}) for row in rows if row in figures.rows)
        return " / ".join(f"{value:.2f}" for value in ratios)

    rows = ([setup, *(cell(setup, size) for size in options.sizes)] for setup in options.only)
    command = f"python3 -m benches.server.large_values --runs {options.runs} --megabytes {options.megabytes}"
    print(caption(command) + table(["GET / SET", *(f"{size:,} B" for size in options.sizes)], rows))


if __name__ == "__main__":
    main()
