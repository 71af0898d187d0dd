"""A stand-in for the kubelet: runs the scheduled pods, probes them and reports their status.

A real kubelet needs a container daemon and changes kernel settings of the whole machine.
"""

import subprocess
import time

from tests.lab.kubernetes import network
from tests.lab.kubernetes.container import Container
from tests.lab.kubernetes.support import LOGS, WORK, background
from tests.lab.kubernetes.volumes import Volumes

TICK_SECONDS = 0.2
# A real kubelet starts at 10 s and goes up to 5 minutes.
RESTART_DELAY_SECONDS = 5


def log(text):
    with open(LOGS / "kubelet.log", "a") as file:
        file.write(f"{time.strftime('%H:%M:%S')} {text}\n")


class Kubelet:
    def __init__(self, api, namespace, image):
        self.api, self.image = api, image
        # The images, by name, that are not the one under test.
        self.other_images = {}
        self.path = f"/api/v1/namespaces/{namespace}/pods"
        self.volumes = Volumes(api, namespace)
        self.workers = {}
        # What should not happen to a daemon: an exit, a failed liveness probe, or SIGKILL after the grace period.
        self.faults = []
        self.pods = api.watch(self.path, self.on_change)

    def on_change(self, pod):
        uid = pod["metadata"]["uid"]
        if uid in self.workers:
            self.workers[uid].pod = pod
        elif "nodeName" in pod["spec"]:
            self.workers[uid] = PodWorker(self, pod)
            background(self.workers[uid].run)

    def worker(self, name):
        return self.workers[self.pods[name]["metadata"]["uid"]]


class Probe:
    def __init__(self, name, spec):
        self.name, self.spec = name, spec
        self.due = time.monotonic() + spec.get("initialDelaySeconds", 0)
        self.failures = 0
        self.output = None

    def poll(self, container):
        """True after a success, False after `failureThreshold` failures, otherwise None."""
        if time.monotonic() < self.due:
            return None
        self.due = time.monotonic() + self.spec["periodSeconds"]
        try:
            result = container.execute(*self.spec["exec"]["command"], timeout=self.spec["timeoutSeconds"])
            passed, output = result.returncode == 0, (result.stdout + result.stderr).strip()
        except subprocess.TimeoutExpired:
            passed, output = False, "timed out"
        if output != self.output:
            log(f"{self.name}: {output}")
        self.output = output
        self.failures = 0 if passed else self.failures + 1
        return passed if passed or self.failures >= self.spec["failureThreshold"] else None


class PodWorker:
    def __init__(self, kubelet, pod):
        self.kubelet, self.pod = kubelet, pod
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        self.directory = WORK / "pods" / self.uid
        self.network = None
        self.container = None
        self.is_ready = False
        self.is_lost = False
        self.restarts = 0

    def lose(self):
        """Ends the pod as a node failure would: no signal handler runs, and no connection is closed."""
        self.is_lost = True
        self.network.disconnect()
        self.container.stop(0)

    def passes(self, probe):
        (main,) = self.pod["spec"]["containers"]
        return self.container.execute(*main[probe]["exec"]["command"]).returncode == 0

    def is_deleted(self):
        return "deletionTimestamp" in self.pod["metadata"]

    def run(self):
        spec = self.pod["spec"]
        (main,) = spec["containers"]
        self.directory.mkdir(parents=True)
        self.network = network.PodNetwork()
        log(f"{self.name}: starts on {spec['nodeName']} at {self.network.ip}")
        names = spec.get("hostname", self.name)
        if "subdomain" in spec:
            names = f"{names}.{spec['subdomain']}.{self.pod['metadata']['namespace']}.svc.{network.DOMAIN} {names}"
        (self.directory / ".hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{self.network.ip} {names}\n")
        self.report("Pending")
        succeeded = all(self.keep_running(container) for container in (*spec.get("initContainers", []), main))
        self.network.delete()
        self.report("Succeeded" if succeeded else "Failed")
        while not self.is_deleted():
            time.sleep(TICK_SECONDS)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.kubelet.api.call("DELETE", f"{self.kubelet.path}/{self.name}", options, tolerate=(404, 409))

    def prepare_volumes(self):
        spec = self.pod["spec"]
        prepare, group = self.kubelet.volumes.prepare, spec["securityContext"]["fsGroup"]
        volumes = {volume["name"]: prepare(volume, self.directory, group) for volume in spec["volumes"]}
        return volumes | {".hosts": self.directory / ".hosts"}

    def keep_running(self, spec):
        """Applies the restart policy. Returns whether the container completed."""
        is_daemon = self.pod["spec"]["restartPolicy"] == "Always"
        while not self.is_deleted():
            if self.is_lost:
                time.sleep(TICK_SECONDS)
                continue
            image = self.kubelet.other_images.get(spec["image"], self.kubelet.image)
            self.container = Container(image, self.pod, spec, self.prepare_volumes(), self.network, self.kubelet.volumes.secrets)
            self.supervise(spec)
            code = self.container.exit_code()
            log(f"{self.name}: {spec['name']} exited with {code}")
            if (code == 0 and not is_daemon) or self.pod["spec"]["restartPolicy"] == "Never":
                return code == 0
            if is_daemon and not self.is_lost and (code != 0 or not self.is_deleted()):
                self.kubelet.faults.append(f"{self.name} exited with {code}")
            if not self.is_deleted() and not self.is_lost:
                self.restarts += 1
                time.sleep(RESTART_DELAY_SECONDS)
        return False

    def supervise(self, spec):
        """Returns when the container has ended."""
        kinds = ("startupProbe", "livenessProbe", "readinessProbe")
        startup, liveness, readiness = (kind in spec and Probe(f"{self.name} {kind}", spec[kind]) for kind in kinds)
        if spec in self.pod["spec"]["containers"]:
            self.report("Running")
        next_volume_update = 0
        while time.sleep(TICK_SECONDS) or self.container.exit_code() is None:
            if time.monotonic() > next_volume_update:
                self.prepare_volumes()
                next_volume_update = time.monotonic() + 2
            if self.is_deleted():
                self.terminate(spec, self.pod["metadata"]["deletionGracePeriodSeconds"])
                break
            is_alive = (startup or liveness) and (startup or liveness).poll(self.container)
            if is_alive is False and (startup or liveness):
                self.kubelet.faults.append(f"{self.name} failed its startup or liveness probe")
                self.terminate(spec, self.pod["spec"]["terminationGracePeriodSeconds"])
            elif startup:
                startup = None if is_alive else startup
            elif readiness and (is_ready := readiness.poll(self.container)) is not None:
                self.set_ready(is_ready)
            elif not readiness and spec in self.pod["spec"]["containers"]:
                self.set_ready(True)
        self.set_ready(False)

    def terminate(self, spec, grace_seconds):
        log(f"{self.name}: stopping")
        deadline = time.monotonic() + grace_seconds
        hook = spec.get("lifecycle", {}).get("preStop", {})
        if "sleep" in hook:
            time.sleep(min(hook["sleep"]["seconds"], grace_seconds))
        elif "exec" in hook:
            result = self.container.execute(*hook["exec"]["command"], timeout=grace_seconds)
            log(f"{self.name}: preStop exited with {result.returncode} {result.stderr.strip()}")
        if not self.container.stop(deadline - time.monotonic()):
            self.kubelet.faults.append(f"{self.name} outlived its grace period")

    def set_ready(self, is_ready):
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self.report("Running")

    def report(self, phase):
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        conditions = [
            {"type": kind, "status": str(self.is_ready), "lastTransitionTime": now}
            for kind in ("Ready", "ContainersReady")
        ]
        (main,) = self.pod["spec"]["containers"]
        container = {key: main[key] for key in ("name", "image")}
        container |= {"ready": self.is_ready, "restartCount": self.restarts, "imageID": ""}
        status = {
            "phase": phase,
            "podIP": self.network.ip,
            "podIPs": [{"ip": self.network.ip}],
            "conditions": conditions,
            "containerStatuses": [container],
        }
        # With the uid, the update cannot reach a later pod of the same name.
        body = {"metadata": {"uid": self.uid}, "status": status}
        self.kubelet.api.call("PATCH", f"{self.kubelet.path}/{self.name}/status", body, tolerate=(404, 409, 422))
