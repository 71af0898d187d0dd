"""Celery, with one server as broker and result backend. The arguments are a role and its arguments, or a port for `features`."""

import os
import sys
import tempfile
import time

import journal
from celery import Celery, chain, chord, exceptions, group

WAIT = {"timeout": 60}
# A cluster closes subscribers in a switchover. A group, which is tested without a prefix, must not.
MAY_RECONNECT = "RESULT_PREFIX" in os.environ
finished, seen = {}, []
app = Celery("jobs")


@app.task(name="square", bind=True)
def square(task, number):
    # A worker that reconnects requeues its unacknowledged tasks, even one that has started. Any other repeat is an error.
    if not (MAY_RECONNECT and task.request.delivery_info["redelivered"] and number in finished):
        finished[number] = journal.square(number)
    return finished[number]


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task
def add(one, other):
    return one + other


@app.task
def broken():
    raise ValueError("as asked for")


@app.task(bind=True, max_retries=3)
def stubborn(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.05)
    return f"after {self.request.retries} retries"


@app.task
def note(word):
    seen.append(word)


def until(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, what
        time.sleep(0.02)


def features(port):
    """Failures, retries, chains, chords, priorities and revocation. The output is compared between servers."""
    # The module registers a task and is slow to import, so the other roles do without it.
    from celery.contrib.testing.worker import start_worker

    os.chdir(tempfile.mkdtemp())
    app.conf.update(
        broker_url=f"redis://127.0.0.1:{port}/0",
        result_backend=f"redis://127.0.0.1:{port}/1",
        broker_connection_retry_on_startup=True,
        broker_transport_options={"visibility_timeout": 60, "queue_order_strategy": "priority"},
        result_expires=600,
        task_track_started=True,
        worker_prefetch_multiplier=1,
        worker_hijack_root_logger=False,
    )
    # These are queued before the worker starts, so that their priorities decide the order.
    for number in range(3):
        note.apply_async((f"low {number}",), priority=9)
        note.apply_async((f"high {number}",), priority=0)
    unwanted = add.apply_async((1, 1), countdown=3600)
    with app.connection_for_read() as connection:
        print("queued", sorted(connection.default_channel.client.keys("celery*")))
        print("waiting", connection.default_channel._size("celery"))

    with start_worker(app, pool="threads", concurrency=1, perform_ping_check=False, loglevel="CRITICAL"):
        until("the queued jobs are never done", lambda: len(seen) == 6)
        print("order", seen)
        print("sum", add.delay(2, 3).get(**WAIT))
        failed = broken.delay()
        print("failed", repr(failed.get(propagate=False, **WAIT)), failed.state)
        print("retried", stubborn.delay().get(**WAIT))
        print("chain", chain(add.s(1, 2), add.s(10), add.s(100))().get(**WAIT))
        print("group", group(add.s(n, n) for n in range(20))().get(**WAIT))
        print("chord", chord((add.s(n, 1) for n in range(10)), total.s())().get(**WAIT))
        inspect = app.control.inspect(timeout=10, limit=1)
        print("scheduled", [len(jobs) for jobs in inspect.scheduled().values()])
        unwanted.revoke()
        until("the revocation never arrives", lambda: [1] == [len(r) for r in (inspect.revoked() or {}).values()])
        print("ping", [list(answer.values()) for answer in app.control.ping(timeout=10, limit=1)])
        late = add.apply_async((5, 6), countdown=0.2)
        print("late", late.get(**WAIT), late.successful())
        late.forget()
        print("forgotten", late.state)
        print("expired", repr(add.apply_async((1, 2), expires=-1).get(propagate=False, **WAIT)))
    print("purged", app.control.purge() >= 0)
    print("ok")
    sys.stdout.flush()
    # Threads of the worker that still wait for the broker would delay the exit.
    os._exit(0)


def configure():
    app.conf.update(broker_url=journal.URL, result_backend=journal.URL)
    if journal.GROUP:
        app.conf.broker_transport_options = {"master_name": journal.GROUP}
        app.conf.result_backend_transport_options = {"master_name": journal.GROUP}
    if prefix := os.environ.get("BROKER_PREFIX"):
        app.conf.broker_transport_options = {"global_keyprefix": prefix}
    if prefix := os.environ.get("RESULT_PREFIX"):
        app.conf.result_backend_transport_options = {"global_keyprefix": prefix}


def value_of(result):
    try:
        return result.get(timeout=20)
    except exceptions.TimeoutError:
        # A client that reconnects reads the results before it subscribes again, and misses one that is stored in between.
        if not MAY_RECONNECT:
            raise
        print(f"reading the result of {result.id} again", flush=True)
        return result.get(timeout=20)


def check(number):
    journal.expect(value_of(square.delay(number)), number * number)
    journal.expect(value_of(chord([total.s([number, 1]), total.s([2, 3])])(total.s())), number + 6)
    # A worker misses broadcasts while it subscribes again.
    journal.expect(any(app.control.ping(limit=1) for _ in range(30)), True)


def client():
    """A task, a chord and a broadcast to the workers."""
    configure()
    journal.repeat(check)


def producer():
    configure()
    journal.produce(lambda queue, number: square.apply_async([number], queue=queue))


def worker(queue=None):
    configure()
    app.worker_main(["worker", "--concurrency=1", *([f"--queues={queue}", f"--hostname={queue}@workers"] if queue else [])])


if __name__ == "__main__":
    journal.run_role(features, client, producer, worker)
