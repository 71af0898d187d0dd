"""redis-py in cluster mode. Argument: a server's port. `tests/real_processes/cluster/clients.rs` describes the dialogue."""

import json
import select
import sys
import time

from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException, RedisError

client = RedisCluster("127.0.0.1", int(sys.argv[1]), decode_responses=True)
number, written, errors = 0, [], []


def write():
    global number
    number += 1
    try:
        client.set(f"redis-py:{number}", number)
        written.append(number)
    except (RedisError, RedisClusterException) as error:
        errors.append(f"{type(error).__name__}: {error}")
    time.sleep(0.005)


while True:
    while not select.select([sys.stdin], [], [], 0)[0]:
        write()
    if not sys.stdin.readline():
        break
    goal = len(written) + 50
    while len(written) < goal:
        write()
    values = client.mget_nonatomic([f"redis-py:{n}" for n in written])
    missing = sum(value != str(n) for n, value in zip(written, values, strict=True))
    print(json.dumps({"written": len(written), "missing": missing, "errors": errors}), flush=True)
    written.clear()
    errors.clear()
