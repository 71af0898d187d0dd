"""A synchronous group under `helm template | kubectl apply`, where no hook runs first and nothing can refuse."""

import secrets

from tests.lab.kubernetes.control_plane import NAMESPACE
from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import CHART, LOGS, run, step, wait_for
from tests.lab.kubernetes.writer import Writer

PROXY_PROBE = ("kubernetes", "proxy-ready", "127.0.0.1:6379")


def apply(release, *values):
    step(f"kubectl apply {' '.join(values)}")
    run("kubectl", "apply", "-f", "-", stdin=run("helm", "template", "vedette", CHART, *release.settings(*values)))


def wait_for_jobs():
    jobs = ("kubectl", "get", "jobs", "--selector=app.kubernetes.io/component=configure", "-o", "name")
    wait_for("the configure Jobs", lambda: not run(*jobs), seconds=600)


def main():
    release = Release("auth.existingSecret=own", "group.settings.durability=sync", "proxy.replicas=1")
    release.values.append("server.replicas=4")
    files = {name: secrets.token_hex(16) for name in ("data.pass", "sentinel.pass", "cluster.secret")}
    files |= {"data.extra": "", "sentinel.extra": ""}
    for name, change in {"own": {}, "data": {"data.pass": "wrong"}, "sentinel": {"sentinel.pass": "wrong"}}.items():
        secret = {"metadata": {"name": name}, "stringData": files | change}
        release.api.call("POST", f"/api/v1/namespaces/{NAMESPACE}/secrets", secret)
    apply(release)
    wait_for_jobs()
    release.wait_until_healthy()
    writer = Writer(f"vedette-master.{DOMAIN}", password=files["data.pass"])
    writer.verify()

    apply_bad_values(release, writer)

    stop_master_and_replicas(release)
    writer.verify()

    release.vedette("failover", "mymaster", "--to", f"vedette-server-3.vedette-server-headless.{DOMAIN}:6379")
    apply(release, "server.replicas=2", "sentinel.replicas=1")
    wait_for_jobs()
    run("kubectl", "rollout", "status", "statefulset/vedette-sentinel", "--timeout=8m")
    wait_for("the warning about a single sentinel", lambda: "tolerance-reduced" in release.attempt("status", "--json").stdout)
    release.vedette("acknowledge", "mymaster")
    release.wait_until_healthy()
    writer.verify()
    assert release.voters() == [1]
    (group,) = release.json("status")["groups"]
    assert (len(group["replicas"]), group["sync_quorum"]) == (1, 1), group


def stop_master_and_replicas(release):
    """As in a scale-down whose Job starts late."""
    step("stopping all servers but one")
    workers = [release.kubelet.worker(f"vedette-server-{ordinal}") for ordinal in (0, 1, 3)]
    run("kubectl", "delete", "pod", "--wait=false", *(worker.name for worker in workers))
    wait_for("the servers to stop", lambda: all(worker.container.exit_code() == 0 for worker in workers))
    assert release.attempt("group", "list").stdout.count("vedette-server-2.") == 1
    wait_for("their replacement", lambda: len(release.pods("server")) == 4)
    release.wait_until_healthy()


def apply_bad_values(release, writer):
    first = ("vedette-server-3", "vedette-sentinel-2")
    others = {name: release.kubelet.worker(name) for name in release.pods("server", "sentinel") if name not in first}
    typo = "server.config=maxmemory-policy allkeys-lur"

    def has_logged(name, text):
        return lambda: text in (LOGS / f"{name}.log").read_text()

    apply(release, typo, "sentinel.config.no-such-key=1")
    wait_for("the server's error", has_logged("vedette-server-3.server", "maxmemory-policy"))
    wait_for("the sentinel's error", has_logged("vedette-sentinel-2.sentinel", "no-such-key"))
    release.check_survivors(["vedette-server-1", "vedette-sentinel-1"])
    writer.verify()

    apply(release, "auth.existingSecret=data")
    wait_for("the refused data password", has_logged("kubelet", "rejects the sentinel's credentials"))
    writer.verify()
    run("kubectl", "rollout", "status", "deployment/vedette-proxy", "--timeout=8m")
    (proxy,) = release.pods("proxy")
    apply(release, typo, "auth.existingSecret=sentinel")
    wait_for("the refused sentinel password", has_logged("kubelet", "WRONGPASS"))
    (new_proxy,) = release.pods("proxy").keys() - {proxy}
    container = wait_for("the new proxy", lambda: release.kubelet.worker(new_proxy).container)
    wait_for("its refusal", lambda: "WRONGPASS" in container.execute("vedette", *PROXY_PROBE).stderr)
    assert proxy in release.pods("proxy")
    writer.verify()
    assert not any(release.kubelet.worker(name).is_ready for name in first & release.kubelet.pods.keys())

    apply(release)
    for name in ("server", "sentinel"):
        run("kubectl", "rollout", "status", f"statefulset/vedette-{name}", "--timeout=8m")
    release.kubelet.faults[:] = [fault for fault in release.kubelet.faults if not fault.startswith(first)]
    release.wait_until_healthy()
    assert all(release.kubelet.worker(name) is worker for name, worker in others.items())
