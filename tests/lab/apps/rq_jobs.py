"""RQ. The arguments are a role and its arguments, or a port for `features`. RQ itself reads RQ_KEY_PREFIX."""

import time
from datetime import timedelta

import journal
import redis_py
from redis import Redis, Sentinel, backoff, retry
from rq import Queue, Retry, SimpleWorker, Worker
from rq.job import Job
from rq.registry import FailedJobRegistry, FinishedJobRegistry, ScheduledJobRegistry
from rq.scheduler import RQScheduler

ADD = "operator.add"


def features(port):
    """Retries, dependencies and scheduled jobs. The output is compared between servers, so it must not depend on time."""
    connection = Redis(port=int(port))
    queue = Queue("work", connection=connection)
    high = Queue("high", connection=connection)
    first = queue.enqueue(ADD, 1, 2)
    failing = queue.enqueue("operator.truediv", 1, 0, retry=Retry(max=2))
    waiting = queue.enqueue(ADD, 3, 4, depends_on=first)
    many = queue.enqueue_many([Queue.prepare_data(ADD, (n, n), job_id=f"many{n}") for n in range(20)])
    urgent = high.enqueue(ADD, 5, 6, meta={"who": "gruesse"})
    later = queue.enqueue_in(timedelta(milliseconds=50), ADD, 7, 8)
    print("queued", len(queue), len(high), waiting.get_status(), later.get_status())
    print("scheduled", len(ScheduledJobRegistry(queue=queue)))

    SimpleWorker([high, queue], connection=connection).work(burst=True, logging_level="CRITICAL")
    print("done", first.return_value(), waiting.return_value(), urgent.return_value())
    print("many", sorted(job.return_value() for job in many))
    print("finished", len(FinishedJobRegistry(queue=queue)), len(FinishedJobRegistry(queue=high)))
    failing.refresh()
    print("failed", failing.get_status(), FailedJobRegistry(queue=queue).get_job_ids() == [failing.id])
    print("why", failing.latest_result().exc_string.strip().splitlines()[-1])
    print("meta", Job.fetch(urgent.id, connection=connection).get_meta())

    scheduler = RQScheduler([queue], connection=connection, logging_level="CRITICAL")
    print("locked", sorted(scheduler.acquire_locks()))
    deadline = time.monotonic() + 20
    while len(queue) == 0:
        assert time.monotonic() < deadline, "the scheduled job is never due"
        time.sleep(0.05)
        scheduler.enqueue_scheduled_jobs()
    scheduler.release_locks()
    SimpleWorker([queue], connection=connection).work(burst=True, logging_level="CRITICAL")
    print("later", later.return_value())
    FailedJobRegistry(queue=queue).requeue(failing.id)
    print("again", len(queue), queue.empty(), len(queue))
    queue.delete(delete_jobs=True)
    print("ok")


def connect():
    """As `rq worker` does by default."""
    if not journal.GROUP:
        return Redis.from_url(journal.URL, socket_timeout=None)
    return connect_to_master({}, socket_timeout=None)


def connect_to_master(sentinel_options, **options):
    sentinels = Sentinel([(host, journal.PORT) for host in journal.HOSTS], sentinel_kwargs=sentinel_options)
    return sentinels.master_for(journal.GROUP, password=journal.PASSWORD, db=journal.DATABASE, **options)


def connect_with_timeouts():
    # By default redis-py retries an unreachable sentinel ten times before it asks the next one.
    sentinel_options = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": retry.Retry(backoff.NoBackoff(), 0)}
    return connect_to_master(sentinel_options, socket_timeout=5, socket_connect_timeout=1)


def enqueue_recoverable(queue, number):
    # Without `retry`, RQ moves a job whose worker lost its connection to the failed job registry.
    # An abandoned job is noticed 60 s after `job_timeout`. Keeping no results keeps the data set small.
    queue.enqueue(journal.record, "got", number, retry=Retry(max=3), job_timeout=30, result_ttl=0)


def client():
    """A job, and one that depends on it."""
    queue = Queue(connection=connect())

    def check(number):
        first = queue.enqueue(journal.square, number)
        second = queue.enqueue("operator.neg", number, depends_on=first)
        journal.expect([job.latest_result(timeout=60).return_value for job in (first, second)], [number * number, -number])

    journal.repeat(check)


def producer():
    connection = connect()
    journal.produce(lambda name, number: Queue(name, connection=connection).enqueue(journal.square, number))


def worker(queue="default"):
    Worker([queue], connection=connect()).work()


def durable_producer():
    connection = connect_with_timeouts()
    journal.produce(lambda name, number: enqueue_recoverable(Queue(name, connection=connection), number))


def durable_worker(queue):
    # SimpleWorker does not fork for each job, which saves most of the CPU time. The intervals default to 7 and 10 minutes.
    SimpleWorker([queue], connection=connect_with_timeouts(), worker_ttl=20, maintenance_interval=30).work(logging_level="WARNING")


def observed_producer():
    queue = Queue(connection=redis_py.connect_without_retries(2))

    def write(number):
        enqueue_recoverable(queue, number)
        journal.record("ack", number)

    redis_py.repeat(write, 0.2)


def observed_worker():
    connection = redis_py.connect_without_retries(2)
    SimpleWorker(["default"], connection=connection, worker_ttl=45, maintenance_interval=30).work(logging_level="WARNING")


if __name__ == "__main__":
    journal.run_role(features, client, producer, worker, durable_producer, durable_worker, observed_producer, observed_worker)
