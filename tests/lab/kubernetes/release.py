"""A Helm release of the chart in a new test cluster."""

import base64
import json
import os

from tests.lab.kubernetes import control_plane, image, network
from tests.lab.kubernetes.control_plane import NAMESPACE
from tests.lab.kubernetes.kubelet import Kubelet
from tests.lab.kubernetes.support import (
    CHART,
    LOGS,
    attempt,
    refused,
    run,
    step,
    wait_for,
)

DOMAIN = f"{NAMESPACE}.svc.{network.DOMAIN}"
WAIT = ("--wait", "--wait-for-jobs", "--timeout=8m")


class Release:
    """The release is named `vedette`, so its pods are `vedette-server-0` and so on."""

    def __init__(self, *values: str, zones: tuple[str, ...] = ("", "", "")) -> None:
        image.build()
        network.create(NAMESPACE)
        self.api = control_plane.start_api_server()
        self.kubelet = Kubelet(self.api, NAMESPACE, image.unpack())
        self.dns = network.Dns(self.api, NAMESPACE, int(os.environ.get("DNS_CACHE_SECONDS", "5")))
        control_plane.start_controllers(self.api, zones)
        self.values = list(values)
        self.chart = CHART

    def helm_command(self, *values):
        return ("helm", "upgrade", "--install", "vedette", self.chart, *self.settings(*values), *WAIT)

    def settings(self, *values):
        return [f"--set={value}" for value in (*self.values, *values)]

    def apply(self, *values):
        """Installs or upgrades, with these values in addition to the earlier ones."""
        step(f"helm upgrade --install {' '.join(values)}")
        self.values += values
        result = attempt(*self.helm_command())
        (LOGS / "helm.log").write_text(result.stdout + result.stderr)
        assert result.returncode == 0, result.stderr + run("kubectl", "get", "pods,jobs", "-o", "wide")
        # Helm's Kubernetes client can log this when Helm cancels a watch that it no longer needs.
        messages = [line for line in result.stderr.splitlines() if "watch ended with error" not in line]
        assert not any("warning" in line.lower() for line in messages), result.stderr
        self.wait_until_healthy()

    def roll_back(self, revision):
        step(f"helm rollback {revision}")
        run("helm", "rollback", "vedette", revision, *WAIT)
        self.wait_until_healthy()

    def expect_refusal(self, reason, command):
        """Checks that the hook refuses a Helm command, and that no pod is replaced."""
        step(f"expecting a refusal: {reason}")
        before = self.addresses()
        refused("vedette-prepare", *command)
        log = max(LOGS.glob("vedette-prepare-*"), key=lambda path: path.stat().st_mtime).read_text()
        assert reason in log.splitlines()[-1], log
        assert self.addresses() == before

    def check_survivors(self, names):
        """Checks that these pods pass their probes, also after a crash of their container."""
        for name in names:
            worker = self.kubelet.worker(name)
            assert worker.passes("livenessProbe"), name
            wait_for(f"{name} to be ready", lambda worker=worker: worker.passes("readinessProbe"))
            worker.container.stop(0)
            wait_for(f"{name} to restart", lambda worker=worker: worker.passes("readinessProbe"))
            self.kubelet.faults.remove(f"{name} exited with 137")

    def wait_until_healthy(self):
        for workload in run("kubectl", "get", "statefulsets,deployments", "-o", "name").split():
            run("kubectl", "rollout", "status", workload, "--timeout=8m")
        try:
            wait_for("a healthy fleet", lambda: self.attempt("status").returncode == 0)
        except AssertionError:
            print(self.attempt("status").stdout, flush=True)
            raise
        assert not self.kubelet.faults, self.kubelet.faults

    def attempt(self, *arguments):
        """Like `kubectl exec vedette-sentinel-0 -- vedette ...`, which would need a real kubelet."""
        return self.kubelet.worker("vedette-sentinel-0").container.execute("vedette", *arguments)

    def vedette(self, *arguments):
        result = self.attempt(*arguments)
        assert result.returncode == 0, result
        return result.stdout

    def json(self, *arguments):
        return json.loads(self.vedette(*arguments, "--json"))

    def voters(self):
        return [peer["id"] for peer in self.json("peer", "list") if peer["state"] == "voter"]

    def secret(self, name, key):
        data = self.api.call("GET", f"/api/v1/namespaces/{NAMESPACE}/secrets/{name}")["data"]
        return base64.b64decode(data[key]).decode()

    def pods(self, *components):
        """The running pods of these components, by name."""
        return {
            name: pod
            for name, pod in dict(self.kubelet.pods).items()
            if pod["metadata"]["labels"]["app.kubernetes.io/component"] in components
            and "deletionTimestamp" not in pod["metadata"]
        }

    def addresses(self):
        return {pod["status"].get("podIP") for pod in self.pods("server", "sentinel", "proxy").values()}

    def roll(self, *values):
        """Changes the image, so that servers, sentinels and proxies are all replaced at the same time."""
        before = self.addresses()
        self.apply(f"image.tag=revision-{len(self.values)}", *values)
        assert not before & self.addresses(), "some pods were not replaced"

    def lose(self, names):
        """Ends these pods as node failures would, and lets the controllers replace them."""
        step(f"losing {' '.join(names)}")
        workers = [self.kubelet.worker(name) for name in names]
        before = self.addresses()
        for worker in workers:
            worker.lose()
        # kubectl can mistake a replacement of the same name for the deleted pod, and then waits for ever.
        run("kubectl", "delete", "pod", "--wait=false", *names)

        def are_replaced():
            ready = [worker for worker in list(self.kubelet.workers.values()) if worker.is_ready]
            return len(ready) == len(before) and not set(workers) & set(ready)

        wait_for("new pods", are_replaced)
        self.wait_until_healthy()
