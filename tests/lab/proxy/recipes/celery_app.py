"""Celery as broker and result backend: a task, a chord and a broadcast to the workers."""

import os
import sys

import journal
from celery import Celery, chord, exceptions

app = Celery("recipe", broker=journal.URL, backend=journal.URL)
if journal.GROUP:
    app.conf.broker_transport_options = {"master_name": journal.GROUP}
    app.conf.result_backend_transport_options = {"master_name": journal.GROUP}
if prefix := os.environ.get("BROKER_PREFIX"):
    app.conf.broker_transport_options = {"global_keyprefix": prefix}
if prefix := os.environ.get("RESULT_PREFIX"):
    app.conf.result_backend_transport_options = {"global_keyprefix": prefix}
# A cluster closes subscribers in a switchover. A group, which is tested without a prefix, must not.
MAY_RECONNECT = "RESULT_PREFIX" in os.environ
finished = {}


@app.task(name="square", bind=True)
def square(task, number):
    # A worker that reconnects requeues its unacknowledged tasks, even one that has started. Any other repeat is an error.
    if not (MAY_RECONNECT and task.request.delivery_info["redelivered"] and number in finished):
        finished[number] = journal.square(number)
    return finished[number]


@app.task(name="total")
def total(numbers):
    return sum(numbers)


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


if __name__ == "__main__":
    if sys.argv[1:] == ["producer"]:
        journal.produce(lambda queue, number: square.apply_async([number], queue=queue))
    else:
        journal.repeat(check)
