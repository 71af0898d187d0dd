"""Runs each case of a program in a child process, because every lab uses the same interface names and addresses."""

import argparse
import fnmatch
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field

from machines import Lab, enclosed
from wire import PEERS, ReplyError, build_vedette, peer_version, select_peer


@dataclass
class Result:
    facts: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    # Printed if the case fails, or with --verbose.
    details: list[str] = field(default_factory=list)


def option_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", metavar="NAME", help="cases to run, with * as a wildcard (default: all)")
    parser.add_argument("--list", action="store_true", help="print the names of the cases and exit")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="number of fleets that run at the same time (default: 1)")
    parser.add_argument("--peer", choices=PEERS, default="valkey9", help="stock server in target/peers (default: valkey9)")
    parser.add_argument("--verbose", action="store_true", help="also print the details of the cases that pass")
    parser.add_argument("--child", help=argparse.SUPPRESS)
    return parser


def select(parser: argparse.ArgumentParser, options: argparse.Namespace, cases: Iterable[str]) -> list[str]:
    names: list[str] = []
    for pattern in options.patterns or ["*"]:
        names += fnmatch.filter(cases, pattern) or parser.error(f"no case matches {pattern}; see --list")
    if options.jobs < 1:
        parser.error("--jobs must be positive")
    return list(dict.fromkeys(names))


def in_lab(play: Callable[[Lab, Result], None]) -> Result:
    """KEEP=1 keeps the logs of a case that fails."""
    result, lab = Result(), Lab(True)
    try:
        play(lab, result)
    except (OSError, ReplyError, RuntimeError, subprocess.SubprocessError) as error:
        first, *more = f"unfinished: {type(error).__name__}: {error}".splitlines()
        result.failures.append(first)
        result.details += more
    finally:
        lab.close(bool(os.environ.get("KEEP") and result.failures))
    return result


def run_child(name: str, verbose: bool) -> Result:
    began = time.monotonic()
    done = subprocess.run([sys.executable, *sys.argv, "--child", name], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        result = Result(failures=[f"unfinished: exit status {done.returncode}"])
    else:
        *printed, last = done.stdout.splitlines()
        result = Result(**json.loads(last))
        result.details += printed
    line = f"{'FAILED' if result.failures else 'ok':6} {name}: {'; '.join(result.failures + result.facts)} ({time.monotonic() - began:.0f} s)"
    print("\n         ".join([line, *(result.details if result.failures or verbose else [])]) + "\n", end="", flush=True)
    return result


def run_cases(names: list[str], options: argparse.Namespace, run: Callable[[str], Result]) -> int:
    """Prints a line for each case, and the totals. Returns the exit status."""
    if options.list:
        print(*names, sep="\n")
        return 0
    select_peer(options.peer)
    build_vedette()
    if not all(map(shutil.which, ("cc", "openssl"))) or not enclosed():
        sys.exit("this needs a C compiler, openssl, iproute2, nftables, util-linux and permission to create namespaces")
    if options.child:
        # Unwinds, so that the lab ends its processes.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        print(json.dumps(asdict(run(options.child))))
        return 0
    # Makes each child create its own namespaces.
    del os.environ["CHAOS_ENCLOSED"]
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda name: run_child(name, options.verbose), names))
    failed = [name for name, result in zip(names, results, strict=True) if result.failures]
    print(f"\n{len(names) - len(failed)} of {len(names)} passed; stock servers: {peer_version()}; load {os.getloadavg()[1]:.1f}")
    if failed:
        print("FAILED:", *failed)
    return 1 if failed else 0
