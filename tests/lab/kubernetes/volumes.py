"""Stand-ins for a volume provisioner and for the kubelet's volume manager."""

import base64
import os
import shutil
import tempfile
from pathlib import Path

from tests.lab.kubernetes.support import WORK


class Volumes:
    def __init__(self, api, namespace):
        self.api = api
        self.provisioned = set()
        prefix = f"/api/v1/namespaces/{namespace}"
        self.claims = api.watch(f"{prefix}/persistentvolumeclaims", self.provision)
        self.config_maps = api.watch(f"{prefix}/configmaps")
        self.secrets = api.watch(f"{prefix}/secrets")

    def provision(self, claim):
        """Creates a volume, which the real controller then binds to the claim."""
        metadata = claim["metadata"]
        if metadata["uid"] in self.provisioned:
            return
        self.provisioned.add(metadata["uid"])
        path = WORK / "volumes" / metadata["uid"]
        (path / "lost+found").mkdir(parents=True)
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": str(path)},
        }
        self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": metadata["uid"]}, "spec": spec})

    def prepare(self, volume, directory, group):
        """Creates or updates a pod's volume and returns its path. `group` is the pod's fsGroup."""
        path = directory / volume["name"]
        if "persistentVolumeClaim" in volume:
            path = WORK / "volumes" / self.claims[volume["persistentVolumeClaim"]["claimName"]]["metadata"]["uid"]
        path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        if source := volume.get("configMap"):
            if resource := self.config_maps.get(source["name"]):
                project({key: text.encode() for key, text in resource["data"].items()}, source, path)
        elif source := volume.get("secret"):
            if resource := self.secrets.get(source["secretName"]):
                project({key: base64.b64decode(text) for key, text in resource["data"].items()}, source, path)
        else:
            assert {"persistentVolumeClaim", "emptyDir"} & volume.keys(), f"unsupported volume {volume}"
        return path


def project(files, source, path):
    """Replaces all files at once by switching the symbolic link `..data`, as the kubelet does."""
    if "items" in source:
        files = {item["path"]: files[item["key"]] for item in source["items"]}
    link = path / "..data"
    old = link.resolve() if link.exists() else None
    if old and files == {file.name: file.read_bytes() for file in old.iterdir()}:
        return
    new = Path(tempfile.mkdtemp(prefix="..", dir=path))
    new.chmod(0o2755)
    for name, content in files.items():
        (new / name).write_bytes(content)
        (new / name).chmod(source["defaultMode"])
        if not (path / name).is_symlink():
            (path / name).symlink_to(f"..data/{name}")
    (path / "..new").symlink_to(new.name)
    (path / "..new").rename(link)
    if old:
        shutil.rmtree(old)
