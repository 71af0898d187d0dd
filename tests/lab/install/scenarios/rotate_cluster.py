"""Changes the data password and turns on TLS in a cluster, while an application writes and publishes."""

import threading
import time
from contextlib import closing

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.rotation import Application, change_data_password, turn_on_tls


def slots(settings):
    with closing(settings.connect("10.0.0.1", 6379)) as connection:
        return connection.call("CLUSTER", "SLOTS")


def ports(settings):
    """Each node's ports in CLUSTER SHARDS."""
    with closing(settings.connect("10.0.0.1", 6379)) as connection:
        nodes = [dict(zip(node[::2], node[1::2])) for shard in connection.call("CLUSTER", "SHARDS") for node in shard[3]]
    return [(node.get("port"), node.get("tls-port")) for node in nodes]


class Messages(threading.Thread):
    """Publishes on the second host and receives on the first, until `stop`."""

    def __init__(self, settings):
        super().__init__(daemon=True)
        self._subscriber = settings.connect("10.0.0.1", 6379)
        self._subscriber.call("SUBSCRIBE", "news")
        self._publisher = settings.connect("10.0.0.2", 6380)
        self._count, self._is_stopping = 0, False
        self.start()

    def run(self):
        while not self._is_stopping:
            self._publisher.call("PUBLISH", "news", str(self._count))
            self._count += 1
            time.sleep(0.002)

    def stop(self):
        assert self.is_alive()
        self._is_stopping = True
        self.join()
        received = [self._subscriber.reply()[2] for _ in range(self._count)]
        assert self._count > 0 and received == [str(number) for number in range(self._count)]
        self._subscriber.close()
        self._publisher.close()


with SystemdFleet() as fleet:
    fleet.install("--shards 2")
    first = fleet.hosts[0]
    with Application(fleet, is_cluster=True) as application:
        before = slots(application.settings)
        change_data_password(fleet, application)
        messages = Messages(application.settings)

        def check_ports():
            wait_until(
                "the slot map has both ports of each node",
                lambda: all(port and port == tls_port for port, tls_port in ports(application.settings)),
            )

        turn_on_tls(fleet, application, "--shards 2", halfway=check_ports, before_finish=messages.stop)
        assert slots(application.settings) == before
        first.run("vedette cluster move mycluster --slots 0-2000 --to shard-2")
        assert slots(application.settings) != before
        application.kill_master()
