"""Runs one scenario. run.py starts this as PID 1 of new namespaces."""

import importlib
import os
import shutil
import signal
import sys

from tests.lab.kubernetes.support import CACHE, LOGS, WORK, run, step


def isolate():
    """Hides the directories in which the container tools keep state, so that the machine's own stay untouched."""
    for directory in ("/run", "/var/lib/containers", "/var/cache"):
        os.makedirs(directory, exist_ok=True)
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
    WORK.mkdir()
    run("ip", "link", "set", "lo", "up")
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("DOCKER_", "CONTAINER", "HELM_", "KUBE", "COMPOSE_")):
            del os.environ[name]
    os.environ["HOME"] = str(WORK)


def main():
    if os.getpid() != 1:
        sys.exit("usage: python3 -m tests.lab kubernetes")
    # PID 1 ignores signals that it does not handle.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    sys.stdout.reconfigure(line_buffering=True)
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    (CACHE / "images").mkdir(exist_ok=True)
    isolate()
    scenario = os.fork()
    if scenario == 0:
        importlib.import_module(f"tests.lab.kubernetes.scenario_{sys.argv[1]}").main()
        step("passed")
        return
    # PID 1 also has to reap the orphans of the container tools.
    while (ended := os.wait())[0] != scenario:
        pass
    sys.exit(os.waitstatus_to_exitcode(ended[1]))


main()
