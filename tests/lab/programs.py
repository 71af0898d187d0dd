"""Builds and selects the programs that a test or a benchmark runs."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET = os.path.join(ROOT, "target")
# Absolute, because the servers run in directories of their own.
VEDETTE = os.path.abspath(os.environ.get("VEDETTE_BIN") or os.path.join(TARGET, "release", "vedette"))
PEERS = ("redis8", "valkey9")
PEER_HELP = "take the stock server and sentinel from target/peers (default: redis-server on PATH)"
RELEASES = Path(ROOT, "tests/released/commits").read_text().split()
# The exit status of tests/support/released-binary.
COMMIT_UNAVAILABLE = 3
# Ends every process of a command with it, however the command ends.
PID_NAMESPACE = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


def command(*words: str, text: str | None = None, check: bool = True) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    if check and done.returncode:
        raise RuntimeError(f"{' '.join(words)}: {done.stderr.strip()}")
    return done


def python(module: str, interpreter: str = sys.executable) -> list[str]:
    """The command line that runs a module of this project from any directory."""
    return ["env", f"PYTHONPATH={ROOT}", "PYTHONUNBUFFERED=1", interpreter, "-m", module]


def install_packages(*names: str) -> None:
    subprocess.run([os.path.join(ROOT, "tests/support/install-packages"), *names], stdin=subprocess.DEVNULL, check=True)


def released_binary(commit: str = RELEASES[-1]) -> str:
    """Builds it the first time, so call it while the network is there. The default is the last release."""
    done = subprocess.run([os.path.join(ROOT, "tests/support/released-binary"), commit], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode == COMMIT_UNAVAILABLE:
        sys.exit(f"the commit {commit} is not available; use a full clone (git fetch --unshallow)")
    if done.returncode:
        sys.exit(f"cannot build the commit {commit}")
    return done.stdout.strip()


def build_vedette(examples: bool = False) -> None:
    """Builds the optimized binary, unless the variable VEDETTE_BIN names one. `examples` adds the load generators."""
    if not os.environ.get("VEDETTE_BIN"):
        # Examples enable the features of the test dependencies, so the measured binary is built without them.
        for targets in (["--examples"], []) if examples else ([],):
            argv = ["cargo", "build", "--release", "--locked", "--target-dir", TARGET, *targets]
            try:
                subprocess.run(argv, cwd=ROOT, stdin=subprocess.DEVNULL, check=True)
            except (OSError, subprocess.CalledProcessError) as error:
                sys.exit(f"cannot build Vedette: {error}\nSet VEDETTE_BIN to use an existing binary.")
    if not os.path.isfile(VEDETTE) or not os.access(VEDETTE, os.X_OK):
        sys.exit(f"{VEDETTE} is not an executable file")
    # A child process has no network, and must not build again.
    os.environ["VEDETTE_BIN"] = VEDETTE


def select_peer(peer: str | None) -> None:
    """Makes `redis-server` the one of that peer, in this process and its children."""
    if peer is None:
        return
    folder = os.path.join(TARGET, "peers", peer, "bin")
    if not os.access(os.path.join(folder, "redis-server"), os.X_OK):
        sys.exit(f"{folder}/redis-server is missing: run tests/run once to install it")
    os.environ["PATH"] = folder + os.pathsep + os.environ["PATH"]


def peer_version() -> str:
    """The product and version that `redis-server` reports. Valkey installs itself under that name too."""
    output = subprocess.run(["redis-server", "--version"], capture_output=True, text=True, check=True).stdout
    return f"{output.split()[0]} {output.split('v=')[1].split()[0]}"
