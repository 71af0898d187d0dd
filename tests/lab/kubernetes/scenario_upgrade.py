"""Upgrades the last release's chart and binary, rolls back, upgrades again, and then turns on TLS."""

import os
import shutil

import redis

from tests.lab.kubernetes.release import DOMAIN, WAIT, Release
from tests.lab.kubernetes.support import CHART, ROOT, WORK, run, step
from tests.lab.kubernetes.writer import Writer

MASTER = f"vedette-master.{DOMAIN}"


def install_released(release):
    root, config = release.kubelet.image
    shutil.copytree(root, WORK / "released-image", symlinks=True)
    shutil.copy(os.environ["RELEASED_BIN"], WORK / "released-image/usr/bin/vedette")
    version = run(os.environ["RELEASED_BIN"], "--version").split()[1]
    release.kubelet.other_images[f"vedette:{version}"] = (WORK / "released-image", config)
    tree = f"{os.environ['RELEASED_COMMIT']}:{CHART.relative_to(ROOT)}"
    run("git", "-C", ROOT, "archive", "--prefix=vedette/", f"--output={WORK}/released.tgz", tree)
    release.chart = WORK / "released.tgz"
    release.apply()
    release.chart = CHART
    return version


def main():
    release = Release("proxy.replicas=1")
    version = install_released(release)
    level = release.json("status")["feature_level"]
    password = release.secret("vedette-auth", "data.pass")
    writer = Writer(MASTER, password=password)
    writer.verify()

    release.vedette("config", "set", "mymaster", "durability", "sync")
    master = redis.Redis(MASTER, password=password)
    for change in ("SETUSER kept on >old", "SETUSER kept resetpass >new", "SETUSER deleted on >old", "DELUSER deleted"):
        master.execute_command("ACL", *change.split())

    step("upgrading with a held feature level")
    run("helm", "upgrade", "vedette", CHART, "--reuse-values", f"--set=sentinel.featureLevelMax={level}", *WAIT)
    release.wait_until_healthy()
    writer.verify()
    assert release.json("status")["feature_level"] == level
    assert release.json("status")["version"] != version
    release.lose(list(release.pods("server", "sentinel", "proxy")))
    writer.verify()
    assert release.vedette("config", "get", "mymaster", "durability").strip() == "sync"
    for pod in release.pods("server").values():
        assert accepted_logins(pod["status"]["podIP"]) == [("kept", "new")]
    release.roll_back(1)
    writer.verify()
    assert release.json("status")["version"] == version

    release.apply("tls.enabled=true", "tls.step=add")
    writer.verify()
    release.apply("tls.step=use")
    writer.verify()
    assert release.json("status")["version"] != version
    assert run("kubectl", "get", "configmaps", "-o", "name").split() == ["configmap/vedette-layout"]
    release.expect_refusal("plaintext client", release.helm_command("tls.step=finish"))

    (WORK / "ca.crt").write_text(release.secret("vedette-tls", "ca.crt"))
    writer.options |= {"ssl": True, "ssl_ca_certs": str(WORK / "ca.crt")}
    writer.must_reconnect = True
    release.apply("tls.step=finish")
    writer.verify()
    assert not accepts_plaintext(password)
    release.expect_refusal("skips a TLS step", ("helm", "rollback", "vedette", "2"))


def accepted_logins(host):
    def is_accepted(login):
        try:
            return redis.Redis(host, username=login[0], password=login[1], protocol=2, retry=None).execute_command("AUTH", *login)
        except redis.AuthenticationError:
            return False

    return list(filter(is_accepted, [("kept", "old"), ("kept", "new"), ("deleted", "old")]))


def accepts_plaintext(password):
    try:
        return redis.Redis(MASTER, password=password, retry=None, socket_timeout=15).ping()
    except (redis.ConnectionError, redis.InvalidResponse):
        return False
