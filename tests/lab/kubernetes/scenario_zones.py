"""One group with TLS on three zones, one of which has most of the nodes, and replica reads through their Service."""

from typing import Any

import redis

from tests.lab.kubernetes.control_plane import ZONE_LABEL
from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import WORK, step, wait_for

# The last name would be a number in YAML without quotes.
ZONES = ("a", "a", "a", "a", "b", "3")


def zones_of(release: Release, component: str) -> dict[str, str]:
    return {name: pod["metadata"]["labels"][ZONE_LABEL] for name, pod in release.pods(component).items()}


def reported_zones(members: list[dict[str, Any]]) -> dict[str, str]:
    return {member["address"].split(".")[0]: member["zone"] for member in members}


def main() -> None:
    release = Release("tls.enabled=true", "proxy.enabled=false", "readProxy.enabled=true", zones=ZONES)
    release.apply()

    step("checking placement and the reported zones")
    for component in ("server", "sentinel", "read-proxy"):
        assert set(zones_of(release, component).values()) == set(ZONES), zones_of(release, component)
    status = release.json("status")
    (group,) = status["groups"]
    assert reported_zones([group["master"], *group["replicas"]]) == zones_of(release, "server"), group
    assert reported_zones(status["tolerance"]["sentinels"]) == zones_of(release, "sentinel"), status["tolerance"]
    wait_for("tolerance of a zone's loss", lambda: release.json("status")["tolerance"]["any_zone"], seconds=60)

    (WORK / "ca.crt").write_text(release.secret("vedette-tls", "ca.crt"))
    password = release.secret("vedette-auth", "data.pass")

    def reads_from(zones: set[str]) -> bool:
        tls = {"ssl": True, "ssl_check_hostname": True, "ssl_ca_certs": str(WORK / "ca.crt")}
        with redis.Redis(f"vedette-replicas.{DOMAIN}", password=password, socket_timeout=30, **tls) as client:
            info = client.info()
        return info["role"] == "slave" and str(info["availability_zone"]) in zones

    # The client uses the kube-proxy of the first node.
    for master_zone, expected in (("b", {"a"}), ("a", {"b", "3"})):
        step(f"reading in zone a, with the master in zone {master_zone}")
        if release.json("status")["groups"][0]["master"]["zone"] != master_zone:
            release.vedette("failover", "mymaster", "--to-zone", master_zone)
        release.wait_until_healthy()
        wait_for("replica reads", lambda zones=expected: all(reads_from(zones) for _ in range(20)), seconds=60)
