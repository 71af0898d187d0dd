"""Paths and helpers that all scenarios share."""

import os
import subprocess
import sys
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "packaging/helm/vedette"
CACHE = ROOT / "target/kubernetes"
SCENARIO = sys.argv[-1]
LOGS = CACHE / "logs" / SCENARIO
# On a tmpfs of the test's mount namespace.
WORK = Path("/run/test")
CGROUP = os.environ["TEST_CGROUP"]
STARTED = time.monotonic()


def step(text):
    print(f"{time.strftime('%H:%M:%S')} {SCENARIO} {time.monotonic() - STARTED:4.0f} s: {text}")


def attempt(*command, stdin="", timeout=900):
    command = [str(word) for word in command]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout, check=False)


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    result = attempt(*command, **options)
    assert result.returncode == 0, f"{result.args} exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout


def refused(reason, *command):
    result = attempt(*command)
    assert result.returncode != 0 and reason in result.stderr, f"expected {reason!r} from {result}"


def start(name, *command):
    """Starts a daemon, which ends with the PID namespace."""
    with open(LOGS / f"{name}.log", "ab") as log:
        return subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def wait_for(what, condition, seconds=300, interval=1):
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(interval)
    return value


def background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def fail_scenario(failure):
    threading.__excepthook__(failure)
    os._exit(1)


threading.excepthook = fail_scenario
