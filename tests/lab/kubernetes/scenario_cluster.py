"""A cluster with an existing Secret, under a cluster client that starts from the seed Service."""

import secrets

from tests.lab.kubernetes.control_plane import NAMESPACE
from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import wait_for
from tests.lab.kubernetes.writer import Writer


def main():
    release = Release("shards=2", "server.replicas=2", "auth.existingSecret=own")
    files = {name: secrets.token_hex(16) for name in ("data.pass", "sentinel.pass", "cluster.secret")}
    secret = {"metadata": {"name": "own"}, "stringData": files | {"data.extra": "", "sentinel.extra": ""}}
    release.api.call("POST", f"/api/v1/namespaces/{NAMESPACE}/secrets", secret)
    release.apply()
    writer = Writer(f"vedette-cluster.{DOMAIN}", cluster=True, password=files["data.pass"])
    writer.verify()

    def slot_counts():
        with writer.connect() as client:
            counts = {}
            for (first, last), nodes in client.cluster_slots().items():
                counts[nodes["primary"]] = counts.get(nodes["primary"], 0) + last - first + 1
            return sorted(counts.values())

    assert slot_counts() == [8192, 8192]
    release.roll()
    writer.verify()

    release.apply("shards=3")
    wait_for("the new shard's slots", lambda: slot_counts() == [5461, 5461, 5462])
    writer.verify()

    release.lose(list(release.pods("server", "sentinel")))
    writer.verify()

    release.expect_refusal("maxmemory-policy", release.helm_command("server.config=maxmemory-policy allkeys-lur"))

    # The shard later returns with its old volumes, in which the first pod is not the master.
    if release.json("status")["groups"][2]["master"]["address"].startswith("vedette-shard-3-0"):
        release.vedette("failover", "shard-3")
    release.roll_back(2)
    writer.verify()
    assert slot_counts() == [8192, 8192]
    assert [group["name"] for group in release.json("status")["groups"]] == ["shard-1", "shard-2"]

    release.roll_back(3)
    wait_for("the returned shard's slots", lambda: slot_counts() == [5461, 5461, 5462])
    writer.verify()
