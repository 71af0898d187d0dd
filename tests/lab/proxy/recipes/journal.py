"""What the Python applications share. ../proof/applications.py describes the journal."""

import itertools
import os
import signal
import sys
import time
from urllib.parse import quote

PASSWORD, PORT, GROUP = os.environ["PROOF_PASSWORD"], int(os.environ["PROOF_PORT"]), os.environ.get("PROOF_GROUP")
HOSTS = os.environ["PROOF_HOST"].split(",")
DATABASE = int(os.environ.get("PROOF_DATABASE", "0"))
URL = ";".join(f"{'sentinel' if GROUP else 'redis'}://:{quote(PASSWORD, safe='')}@{host}:{PORT}/{DATABASE}" for host in HOSTS)
JOB_SECONDS = int(os.environ.get("PROOF_JOB_MS", "0")) / 1000


def record(*fields):
    with open(os.environ["PROOF_JOURNAL"], "a") as file:
        file.write(" ".join(map(str, fields)) + "\n")


def expect(actual, expected):
    if actual != expected:
        raise AssertionError(f"expected {expected!r}, got {actual!r}")


def square(number):
    record("got", number)
    time.sleep(JOB_SECONDS)
    return number * number


def produce(enqueue):
    for queue, number in map(str.split, sys.stdin):
        try:
            enqueue(queue, int(number))
        # The libraries have no common base class, and an application survives a request that fails.
        except Exception as error:  # noqa: BLE001
            record("error", number, repr(error))
        else:
            record("ack", number)


def repeat(check):
    for number in itertools.count():
        if os.path.exists(os.environ["PROOF_STOP"]):
            break
        check(number)
        record("ack", number)
        time.sleep(0.02)
    record("stopped")
    signal.pause()
