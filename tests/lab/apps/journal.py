"""What the Python applications share: their settings, their journal and the choice of a role.

journal.js and journal.rb are the same for the other languages. The first argument of an application is its role. The Rust tests pass
ports as arguments, and read standard output. The suites of tests.lab set these variables instead:

    PROOF_HOST, PROOF_PORT, PROOF_PASSWORD, PROOF_DATABASE   the server
    PROOF_GROUP                         makes it a Sentinel client; PROOF_HOST then lists the sentinels, separated by commas
    PROOF_CA, PROOF_SENTINEL_PASSWORD   TLS and a login to the sentinels, only for Node.js
    PROOF_JOB_MS                        the duration of a job
    PROOF_STOP                          it stops writing once this file exists
    PROOF_JOURNAL                       the file to which it appends these lines:

    ack ID [KEY LENGTH]   a write was acknowledged; for RPUSH, with its reply
    ack KEY VALUE MS      the same for INCR, with its reply and its duration
    got ID                a job ran, or a message arrived
    error TEXT            a call failed
    closed                an established connection was lost
    stopped               the last write has returned

A producer enqueues a job for each line `QUEUE ID` on standard input, and records `ack ID` or `error ID TEXT`.
"""

import itertools
import os
import signal
import sys
import time
from urllib.parse import quote

PASSWORD, PORT, GROUP = os.environ.get("PROOF_PASSWORD", ""), int(os.environ.get("PROOF_PORT", "0")), os.environ.get("PROOF_GROUP")
HOSTS = os.environ.get("PROOF_HOST", "").split(",")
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


def until_stopped():
    """Yields 0, 1, 2 and so on. It never returns, because an exit counts as an error."""
    for number in itertools.count():
        if os.path.exists(os.environ["PROOF_STOP"]):
            break
        yield number
    record("stopped")
    signal.pause()


def repeat(check):
    for number in until_stopped():
        check(number)
        record("ack", number)
        time.sleep(0.02)


def run_role(*roles):
    """Calls the function that the first argument names, or the first function if that argument is a port."""
    arguments, by_name = sys.argv[1:], {role.__name__.replace("_", "-"): role for role in roles}
    role = roles[0] if arguments[0].isdigit() else by_name[arguments.pop(0)]
    role(*arguments)
