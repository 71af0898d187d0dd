"""Runs one container of a pod with runc."""

import base64
import functools
import itertools
import json
import re
import subprocess
from pathlib import Path

from tests.lab.kubernetes import network
from tests.lab.kubernetes.support import CGROUP, WORK, attempt, run, start

numbers = itertools.count()


@functools.cache
def default_seccomp_profile():
    """Podman's default profile for a container without capabilities, which is also CRI-O's RuntimeDefault."""
    profile = json.loads(Path("/usr/share/containers/seccomp.json").read_text())
    rules = [
        {key: rule[key] for key in ("names", "action", "args", "errnoRet") if rule.get(key)}
        for rule in profile["syscalls"]
        if not rule.get("includes", {}).get("caps") and "amd64" in rule.get("includes", {}).get("arches", ["amd64"])
    ]
    return {"defaultAction": profile["defaultAction"], "defaultErrnoRet": profile["defaultErrnoRet"], "syscalls": rules}


def expand(text, environment):
    return re.sub(r"\$\$|\$\((\w+)\)", lambda match: environment.get(match[1], match[0]) if match[1] else "$", text)


def field_of(pod: dict, path: str) -> str:
    if label := re.fullmatch(r"metadata\.labels\['(.+)'\]", path):
        return pod["metadata"]["labels"].get(label[1], "")
    section, field = path.split(".")
    return pod[section][field]


def environment_of(pod, spec, image_config, secrets):
    assert pod["spec"]["enableServiceLinks"] is False, "service links are not supported"
    environment = dict(entry.split("=", 1) for entry in image_config["Env"])
    for variable in spec.get("env", []):
        if reference := variable.get("valueFrom", {}).get("secretKeyRef"):
            data = secrets.get(reference["name"], {}).get("data", {})
            if reference["key"] in data or not reference.get("optional"):
                environment[variable["name"]] = base64.b64decode(data[reference["key"]]).decode()
        elif "valueFrom" in variable:
            environment[variable["name"]] = field_of(pod, variable["valueFrom"]["fieldRef"]["fieldPath"])
        else:
            environment[variable["name"]] = expand(variable.get("value", ""), environment)
    return environment


def mounts_of(spec, volumes):
    mounts = [
        {"destination": "/proc", "type": "proc", "source": "proc"},
        {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["mode=755"]},
        {"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["ro"]},
        {"destination": "/etc/resolv.conf", "source": str(network.RESOLV_CONF), "options": ["bind", "ro"]},
        {"destination": "/etc/hosts", "source": str(volumes[".hosts"]), "options": ["bind", "ro"]},
    ]
    for mount in spec.get("volumeMounts", []):
        source = volumes[mount["name"]]
        options = ["bind", "ro" if mount.get("readOnly") else "rw"]
        mounts.append({"destination": mount["mountPath"], "source": str(source.resolve()), "options": options})
    return mounts


class Container:
    def __init__(self, image, pod, spec, volumes, pod_network, secrets):
        image_root, image_config = image
        self.id = f"container-{next(numbers)}"
        bundle = WORK / "containers" / self.id
        bundle.mkdir(parents=True)
        # runc creates mount points in the root directory, so each container needs its own.
        run("cp", "--archive", "--link", image_root, bundle / "root")
        security = pod["spec"]["securityContext"] | spec["securityContext"]
        assert security["capabilities"] == {"drop": ["ALL"]} and security["seccompProfile"]["type"] == "RuntimeDefault"
        environment = environment_of(pod, spec, image_config, secrets)
        arguments = spec.get("command", image_config["Entrypoint"]) + spec.get("args", [])
        user = {"uid": security["runAsUser"], "gid": security["runAsGroup"], "additionalGids": [security["fsGroup"]]}
        namespaces = [{"type": kind} for kind in ("pid", "ipc", "uts", "mount")]
        config = {
            "ociVersion": "1.0.2",
            "hostname": pod["spec"].get("hostname", pod["metadata"]["name"]),
            "root": {"path": "root", "readonly": security["readOnlyRootFilesystem"]},
            "mounts": mounts_of(spec, volumes),
            "process": {
                "args": [expand(argument, environment) for argument in arguments],
                "env": [f"{name}={value}" for name, value in environment.items()],
                "cwd": image_config["WorkingDir"],
                "user": user,
                "capabilities": {},
                "noNewPrivileges": not security["allowPrivilegeEscalation"],
            },
            "linux": {
                "namespaces": [*namespaces, {"type": "network", "path": pod_network.path}],
                "cgroupsPath": f"/{CGROUP}/{self.id}",
                "seccomp": default_seccomp_profile(),
            },
        }
        (bundle / "config.json").write_text(json.dumps(config))
        self.process = start(f"{pod['metadata']['name']}.{spec['name']}", "runc", "run", "--bundle", bundle, self.id)

    def exit_code(self):
        return self.process.poll()

    def execute(self, *command, timeout=300):
        return attempt("runc", "exec", self.id, *command, timeout=timeout)

    def stop(self, grace_seconds):
        """Returns whether the container ended within the grace period."""
        attempt("runc", "kill", self.id, "TERM" if grace_seconds > 0 else "KILL")
        try:
            self.process.wait(max(grace_seconds, 1))
            return True
        except subprocess.TimeoutExpired:
            while self.exit_code() is None:
                attempt("runc", "kill", self.id, "KILL")
            return False
