"""An archiver with TLS and a volume, and a restore in its pod."""

import time
from datetime import UTC, datetime

import redis

from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import WORK, run, step, wait_for

URL = "file:///archive"
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: archive }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
"""


def in_archiver(release: Release, *arguments: str) -> str:
    (pod,) = release.pods("archive")
    result = release.kubelet.worker(pod).container.execute("vedette", *arguments)
    assert result.returncode == 0, result
    return str(result.stdout)


def main() -> None:
    release = Release("tls.enabled=true", "proxy.replicas=1", f"archive.url={URL}", "archive.existingClaim=archive")
    run("kubectl", "create", "-f", "-", stdin=CLAIM)
    release.apply()
    assert [archive["state"] for archive in release.json("status")["archives"]] == ["ok"]
    (WORK / "ca.crt").write_text(release.secret("vedette-tls", "ca.crt"))
    password = release.secret("vedette-auth", "data.pass")
    master = redis.Redis(f"vedette-master.{DOMAIN}", password=password, ssl=True, ssl_ca_certs=str(WORK / "ca.crt"))

    step("undoing a FLUSHALL")
    master.set("customer", "Ada")
    # A restore is exact to one second.
    time.sleep(1.5)
    moment = datetime.now(UTC).isoformat()
    time.sleep(1.5)
    master.flushall()
    wait_for("the flush in the archive", lambda: "FLUSHALL" in in_archiver(release, "archive", "list", URL))
    in_archiver(release, "restore", "mymaster", URL, "--at", moment, "--yes")
    assert master.get("customer") == b"Ada"

    step("stopping the archiver")
    run("kubectl", "scale", "deployment/vedette-archive", "--replicas=0")
    wait_for("a problem", lambda: "archive-stopped" in release.attempt("status").stdout)
