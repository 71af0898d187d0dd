"""Builds and selects the programs that a benchmark or a chaos run measures."""

import os
import subprocess
import sys

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET = os.path.join(ROOT, "target")
# Absolute, because the servers run in directories of their own.
VEDETTE = os.path.abspath(os.environ.get("VEDETTE") or os.path.join(TARGET, "release", "vedette"))
PEERS = ("redis8", "valkey9")
PEER_HELP = "take the stock server and sentinel from target/peers (default: redis-server on PATH)"


def build_vedette(examples: bool = False) -> None:
    """Builds the optimized binary, unless the variable VEDETTE names one. `examples` adds the load generators."""
    if not os.environ.get("VEDETTE"):
        # Examples enable the features of the test dependencies, so the measured binary is built without them.
        for targets in (["--examples"], []) if examples else ([],):
            argv = ["cargo", "build", "--release", "--target-dir", TARGET, *targets]
            try:
                subprocess.run(argv, cwd=ROOT, stdin=subprocess.DEVNULL, check=True)
            except (OSError, subprocess.CalledProcessError) as error:
                sys.exit(f"cannot build Vedette: {error}\nSet VEDETTE to use an existing binary.")
    if not os.path.isfile(VEDETTE) or not os.access(VEDETTE, os.X_OK):
        sys.exit(f"{VEDETTE} is not an executable file")
    # A script that starts itself again, in a namespace or for a parallel trial, must not build again.
    os.environ["VEDETTE"] = VEDETTE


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
