"""redis-py's Sentinel client against a fleet, through a switchover. Ports of the sentinels as arguments.

Prints `ok` at the end; anything else is a failure that the traceback names.
"""

import sys
import time

import redis
from redis.sentinel import MasterNotFoundError, Sentinel

GROUP = "mymaster"
PATIENCE_S = 60


def eventually(what, attempt):
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            found = attempt()
            if found:
                return found
            why = "not yet"
        except (redis.RedisError, MasterNotFoundError) as error:
            why = repr(error)
        assert time.monotonic() < deadline, "%s: %s" % (what, why)
        time.sleep(0.05)


ports = [int(port) for port in sys.argv[1:]]
sentinels = Sentinel([("127.0.0.1", port) for port in ports], socket_timeout=5, decode_responses=True)
before = eventually("a master is named", lambda: sentinels.discover_master(GROUP))
eventually("two replicas are listed", lambda: len(sentinels.discover_slaves(GROUP)) == 2)

master = sentinels.master_for(GROUP)
replica = sentinels.slave_for(GROUP)
eventually("a first write is taken", lambda: master.set("client:key", "before"))
eventually("a replica acknowledges it", lambda: master.wait(1, 2000) >= 1)
eventually("a replica has the write", lambda: replica.get("client:key") == "before")

asked = redis.Redis(port=ports[0], decode_responses=True)
events = asked.pubsub(ignore_subscribe_messages=True)
events.subscribe("+switch-master")
# The subscription stands when its confirmation was read.
events.get_message(timeout=PATIENCE_S)


def begins():
    try:
        return asked.execute_command("SENTINEL", "FAILOVER", GROUP) in ("OK", True, b"OK")
    except redis.ResponseError as error:
        # Asked again, for the leader that was about to say so was gone.
        if "already in progress" in str(error):
            return True
        raise


eventually("a switchover begins", begins)

message = eventually("+switch-master is published", lambda: events.get_message(timeout=1))
name, old_host, old_port, new_host, new_port = message["data"].split(" ")
assert (name, old_host, int(old_port)) == (GROUP,) + tuple(before), message
after = (new_host, int(new_port))
assert after != before, message
eventually("the sentinels name the new master", lambda: sentinels.discover_master(GROUP) == after)

# The same objects go on: the pool asks the sentinels again.
eventually("the client writes to the new master", lambda: master.set("client:key", "after"))
eventually("and reads it there", lambda: master.get("client:key") == "after")
assert asked.info("sentinel")["master0"]["name"] == GROUP, asked.info("sentinel")
eventually("the group is well", lambda: asked.info("sentinel")["master0"]["status"] == "ok")
print("ok")
