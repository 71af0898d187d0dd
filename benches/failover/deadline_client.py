"""The client of clients.py that waits 100 ms for each step: python3 -m benches.failover.deadline_client KEY SENTINEL_HOST...

It takes the variables of the Sentinel examples in docs/clients.md, and prints the same lines as the other writers.
"""

import contextlib
import itertools
import os
import ssl
import sys
import time

from tests.lab.fleet import GROUP, SENTINEL_PORT, Address
from tests.lab.resp import Connection, ReplyError

DEADLINE_S, PAUSE_S = 0.1, 0.01


def ask_for_master(host: str, tls: ssl.SSLContext) -> Address:
    with contextlib.closing(Connection((host, SENTINEL_PORT), DEADLINE_S, tls=tls)) as sentinel:
        sentinel.call("AUTH", "app", os.environ["SENTINEL_PASSWORD"])
        if not (address := sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP)):
            raise ReplyError(f"{host} names no master")
    return address[0], int(address[1])


def main(key: str, *hosts: str) -> None:
    tls = ssl.create_default_context(cafile=os.environ["CA_FILE"])
    for host in itertools.cycle(hosts):
        try:
            with contextlib.closing(Connection(ask_for_master(host, tls), DEADLINE_S, os.environ["DATA_PASSWORD"], tls)) as master:
                while True:
                    master.call("INCR", key)
                    print("ack", time.monotonic())
                    time.sleep(PAUSE_S)
        except (OSError, ReplyError) as error:
            print(repr(error))
            time.sleep(PAUSE_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
