"""RQ: a job, and one that depends on it. RQ itself reads RQ_KEY_PREFIX."""

import sys

import journal
import redis
import rq

if journal.GROUP:
    # As `rq worker` connects to sentinels.
    sentinels = redis.Sentinel([(host, journal.PORT) for host in journal.HOSTS], sentinel_kwargs={})
    connection = sentinels.master_for(journal.GROUP, password=journal.PASSWORD, db=journal.DATABASE, socket_timeout=None)
else:
    connection = redis.Redis.from_url(journal.URL, socket_timeout=None)
queue = rq.Queue(connection=connection)


def check(number):
    first = queue.enqueue(journal.square, number)
    second = queue.enqueue("operator.neg", number, depends_on=first)
    journal.expect([job.latest_result(timeout=60).return_value for job in (first, second)], [number * number, -number])


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        rq.Worker(sys.argv[2:] or [queue], connection=connection).work()
    elif sys.argv[1] == "producer":
        journal.produce(lambda name, number: rq.Queue(name, connection=connection).enqueue(journal.square, number))
    else:
        journal.repeat(check)
