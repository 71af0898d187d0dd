"""Selects the cases of a suite, runs each in a process of its own, and prints the results."""

import argparse
import contextlib
import fnmatch
import multiprocessing
import multiprocessing.connection
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from tests.lab.machines import Lab
from tests.lab.network import enter_namespaces, require_namespaces
from tests.lab.programs import PEERS, ROOT, build_vedette, peer_version, select_peer
from tests.lab.resp import ReplyError

Key = TypeVar("Key")
Value = TypeVar("Value")
SHOWN_LINES = 40
STOP_WITHIN_S = 5


@dataclass
class Result:
    facts: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    # Printed if the case fails, or with --verbose.
    details: list[str] = field(default_factory=list)


def exit_once(*_: object) -> None:
    """Unwinds, so that the processes are ended. A second signal must not interrupt that."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: None)
    sys.exit(1)


def send_value(work: Callable[[Key], Value], key: Key, writer: multiprocessing.connection.Connection) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, exit_once)
    writer.send(work(key))


def in_children(work: Callable[[Key], Value], keys: Iterable[Key], jobs: int) -> Iterator[tuple[Key, Value | None, float]]:
    """Yields each key as it finishes, with its value and seconds. The value is None if the child failed.

    Every lab uses the same interface names and addresses, so each needs a process that can enter its own namespaces.
    """
    context, waiting, running = multiprocessing.get_context("fork"), list(keys), {}
    try:
        while waiting or running:
            while waiting and len(running) < jobs:
                key, (reader, writer) = waiting.pop(0), context.Pipe(duplex=False)
                child = context.Process(target=send_value, args=(work, key, writer))
                child.start()
                writer.close()
                running[reader] = key, child, time.monotonic()
            for reader in multiprocessing.connection.wait(running):
                key, child, began = running.pop(reader)
                try:
                    value = reader.recv()
                except EOFError:
                    value = None
                child.join()
                yield key, value, time.monotonic() - began
    finally:
        for _, child, _ in running.values():
            child.terminate()
            child.join()


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be positive")
    return int(text)


def option_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", metavar="NAME", help="cases to run, with * as a wildcard (default: all)")
    parser.add_argument("--list", action="store_true", help="print the names of the cases and exit")
    parser.add_argument("--jobs", type=positive, default=1, metavar="N", help="number of cases that run at the same time (default: 1)")
    parser.add_argument("--verbose", action="store_true", help="also print the details of the cases that pass")
    return parser


def select(parser: argparse.ArgumentParser, options: argparse.Namespace, cases: Iterable[str]) -> list[str]:
    """With --list, prints the names and exits."""
    names: list[str] = []
    for pattern in options.patterns or ["*"]:
        names += fnmatch.filter(cases, pattern) or parser.error(f"no case matches {pattern}; see --list")
    names = list(dict.fromkeys(names))
    if options.list:
        print(*names, sep="\n")
        sys.exit(0)
    return names


def run_cases(names: list[str], options: argparse.Namespace, run: Callable[[str], Result]) -> int:
    """Prints a line for each case, and the totals. Returns the exit status."""
    failed = []
    for name, result, seconds in in_children(run, names, options.jobs):
        result = result or Result(failures=["unfinished: its process failed"])
        line = f"{'FAILED' if result.failures else 'ok':6} {name}: {'; '.join(result.failures + result.facts) or 'passed'} ({seconds:.0f} s)"
        print("\n         ".join([line, *(result.details if result.failures or options.verbose else [])]), flush=True)
        failed += [name] if result.failures else []
    print(f"\n{len(names) - len(failed)} of {len(names)} passed; load {os.getloadavg()[1]:.1f}")
    if failed:
        print("FAILED:", *failed)
    return 1 if failed else 0


def stop_group(program: subprocess.Popen[bytes]) -> None:
    """SIGTERM lets a suite end its processes. The first process of a PID namespace ignores it, so SIGKILL follows."""
    os.killpg(program.pid, signal.SIGTERM)
    with contextlib.suppress(subprocess.TimeoutExpired):
        program.wait(STOP_WITHIN_S)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(program.pid, signal.SIGKILL)
    program.wait()


def logged(argv: Sequence[object], log: Path, cwd: Path | str = ROOT) -> Result:
    """Runs a case that is a program."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("w") as output:
        program = subprocess.Popen(list(map(str, argv)), cwd=cwd, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
    try:
        status = program.wait()
    finally:
        if program.poll() is None:
            stop_group(program)
    details = [*log.read_text(errors="replace").splitlines()[-SHOWN_LINES:], f"The whole output is in {log}."]
    return Result(failures=[f"exit status {status}"] if status else [], details=details)


def lab_option_parser(description: str | None) -> argparse.ArgumentParser:
    parser = option_parser(description)
    parser.add_argument("--peer", choices=PEERS, default="valkey9", help="stock server in target/peers (default: valkey9)")
    return parser


def prepare_labs(peer: str | None) -> None:
    """Does what needs the network, which a lab does not have."""
    select_peer(peer)
    build_vedette()
    if not all(map(shutil.which, ("cc", "openssl"))):
        sys.exit("this needs a C compiler and openssl")
    require_namespaces()
    print(f"stock servers: {peer_version()}")


def in_lab(play: Callable[[Lab, Result], None]) -> Result:
    """KEEP=1 keeps the logs of a case that fails."""
    enter_namespaces()
    result, lab, has_returned = Result(), Lab(True), False
    try:
        play(lab, result)
        has_returned = True
    except (OSError, ReplyError, RuntimeError, subprocess.SubprocessError) as error:
        first, *more = f"unfinished: {type(error).__name__}: {error}".splitlines()
        result.failures.append(first)
        result.details += more
    finally:
        lab.close(bool(os.environ.get("KEEP") and (result.failures or not has_returned)))
    return result
