"""RQ: a job, and one that depends on it. RQ itself reads RQ_KEY_PREFIX."""

import sys

import journal
import redis
import rq

queue = rq.Queue(connection=redis.Redis.from_url(journal.URL, socket_timeout=None))


def check(number):
    first = queue.enqueue(journal.square, number)
    second = queue.enqueue("operator.neg", number, depends_on=first)
    journal.expect([job.latest_result(timeout=60).return_value for job in (first, second)], [number * number, -number])


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        rq.Worker([queue], connection=queue.connection).work()
    else:
        journal.repeat(check)
