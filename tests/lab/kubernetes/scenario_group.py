"""One group with the default values, under a writer that uses the master Service."""

import urllib.request

import redis

from tests.lab.kubernetes.control_plane import NAMESPACE
from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import refused, run, step
from tests.lab.kubernetes.writer import Writer


def main():
    release = Release()
    release.apply()
    password = release.secret("vedette-auth", "data.pass")
    writer = Writer(f"vedette-master.{DOMAIN}", password=password)
    writer.verify()
    check_installation(release, password)

    release.roll()
    writer.verify()
    assert release.secret("vedette-auth", "data.pass") == password

    release.lose([master_pod(release)])
    writer.verify()
    release.lose(list(release.pods("server", "sentinel", "proxy")))
    writer.verify()

    release.apply("server.replicas=4", "sentinel.replicas=5", "group.settings.down-after-milliseconds=6000")
    writer.verify()
    assert release.voters() == [1, 2, 3, 4, 5]
    master = sentinel_client(release).sentinel_master("mymaster")
    assert (master["num-slaves"], master["down-after-milliseconds"]) == (3, 6000), master

    scale_down(release)
    writer.verify()
    release.apply("sentinel.replicas=5", "sentinel.ids={1,2,3,6,7}")
    writer.verify()
    assert release.voters() == [1, 2, 3, 6, 7]


def sentinel_client(release):
    password = release.secret("vedette-auth", "sentinel.pass")
    return redis.Redis(f"vedette-sentinel.{DOMAIN}", 26379, password=password, decode_responses=True)


def master_pod(release):
    return sentinel_client(release).sentinel_master("mymaster")["ip"].split(".")[0]


def check_installation(release, password):
    step("checking placement, Sentinel clients, metrics and the disruption budget")
    for component in ("server", "sentinel"):
        assert len({pod["spec"]["nodeName"] for pod in release.pods(component).values()}) == 3
    node = release.pods("server")[master_pod(release)]["spec"]["nodeName"]
    forecast = release.vedette("explain", "--lose", node)
    assert "2 of 3 voters left" in forecast and "automatic failover" in forecast, forecast
    login = {"username": "app", "password": release.secret("vedette-auth", "sentinel-app.pass")}
    sentinels = redis.Sentinel([(f"vedette-sentinel.{DOMAIN}", 26379)], sentinel_kwargs=login, password=password)
    assert sentinels.master_for("mymaster").set("by-sentinel", 1)
    with urllib.request.urlopen(f"http://vedette-sentinel.{DOMAIN}:26380/metrics") as response:
        assert 'vedette_group_ok{group="mymaster"} 1' in response.read().decode()

    def evict(name):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return release.api.call("POST", f"/api/v1/namespaces/{NAMESPACE}/pods/{name}/eviction", eviction, (429,))

    old = release.kubelet.worker("vedette-server-0")
    assert evict("vedette-server-0") and not evict("vedette-server-1")
    run("kubectl", "wait", "pdb/vedette-server", "--for=jsonpath={.status.disruptionsAllowed}=1", "--timeout=5m")
    assert release.kubelet.worker("vedette-server-0") is not old
    release.wait_until_healthy()


def scale_down(release):
    """Follows "Scaling down" in docs/containers.md."""
    refused("confirmScaleDown", *release.helm_command("sentinel.replicas=3"))
    if master_pod(release) != "vedette-server-3":
        release.vedette("failover", "mymaster", "--to", f"vedette-server-3.vedette-server-headless.{DOMAIN}:6379")
    release.apply("server.replicas=3", "sentinel.replicas=3", "confirmScaleDown=true")
    assert len(release.json("status")["groups"][0]["replicas"]) == 2
    release.expect_refusal("sentinel.ids", ("helm", "rollback", "vedette"))
    # Helm leaves a refused rollback pending.
    release.roll_back(4)
    run("kubectl", "delete", "pvc", "data-vedette-server-3", "data-vedette-sentinel-3", "data-vedette-sentinel-4")
    release.wait_until_healthy()
    assert release.voters() == [1, 2, 3]
