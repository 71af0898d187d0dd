"""What the Python applications share. ../proof/applications.py describes the journal."""

import itertools
import os
import signal
import time

URL = "redis://:{PROOF_PASSWORD}@{PROOF_HOST}:{PROOF_PORT}/0".format_map(os.environ)


def record(*fields):
    with open(os.environ["PROOF_JOURNAL"], "a") as file:
        file.write(" ".join(map(str, fields)) + "\n")


def expect(actual, expected):
    if actual != expected:
        raise AssertionError(f"expected {expected!r}, got {actual!r}")


def square(number):
    record("got", number)
    return number * number


def repeat(check):
    for number in itertools.count():
        if os.path.exists(os.environ["PROOF_STOP"]):
            break
        check(number)
        record("ack", number)
        time.sleep(0.02)
    record("stopped")
    signal.pause()
