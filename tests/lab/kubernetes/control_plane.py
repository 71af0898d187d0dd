"""Starts real etcd, kube-apiserver, kube-controller-manager, kube-scheduler and kube-proxy."""

import json
import os
import secrets

from tests.lab.kubernetes import network
from tests.lab.kubernetes.api import PORT, Api
from tests.lab.kubernetes.support import WORK, run, start, step, wait_for

NAMESPACE = "test"
ZONE_LABEL = "topology.kubernetes.io/zone"
# The node lifecycle controller is left out, because the nodes send no heartbeats.
CONTROLLERS = (
    "deployment,disruption,endpointslice,garbagecollector,job,persistentvolume-binder,pv-protection,"
    "pvc-protection,replicaset,serviceaccount,statefulset,ttl-after-finished"
)


def start_api_server():
    step("starting the control plane")
    key, certificate, token = WORK / "api.key", WORK / "api.crt", secrets.token_hex(16)
    run(
        *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes"),
        *("-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate),
    )
    (WORK / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    cluster = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(certificate)}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
        "current-context": "test",
    }
    (WORK / "kubeconfig").touch(mode=0o600)
    (WORK / "kubeconfig").write_text(json.dumps(config))
    os.environ["KUBECONFIG"] = str(WORK / "kubeconfig")
    start("etcd", "etcd", f"--data-dir={WORK}/etcd")
    server = start(
        "kube-apiserver",
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={network.NODE_IP}",
        f"--secure-port={PORT}",
        f"--service-cluster-ip-range={network.SERVICE_RANGE}",
        f"--tls-cert-file={certificate}",
        f"--tls-private-key-file={key}",
        f"--token-auth-file={WORK}/tokens",
        "--authorization-mode=RBAC",
        "--service-account-issuer=test",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
        "--disable-admission-plugins=TaintNodesByCondition",
        # The default since Kubernetes 1.35.
        "--feature-gates=PodTopologyLabelsAdmission=true",
    )
    api = Api(certificate, token)

    def is_ready():
        assert server.poll() is None, "kube-apiserver exited"
        try:
            with api.send("GET", "/readyz") as response:
                return response.status == 200
        except OSError:
            return False

    wait_for("the API server", is_ready)
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    return api


def start_controllers(api: Api, zones: tuple[str, ...]) -> None:
    """Creates one node for each item of `zones`. An empty one gives a node without a zone."""
    for number, zone in enumerate(zones, 1):
        name = f"node-{number}"
        capacity = {"cpu": "16", "memory": "64Gi", "pods": "110"}
        status = {
            "capacity": capacity,
            "allocatable": capacity,
            "conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "InternalIP", "address": network.NODE_IP}],
        }
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name} | ({ZONE_LABEL: zone} if zone else {})}
        api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
    config = f"--kubeconfig={WORK}/kubeconfig"
    options = (config, "--leader-elect=false", "--secure-port=0")
    start("kube-controller-manager", "kube-controller-manager", *options, f"--controllers={CONTROLLERS}")
    start("kube-scheduler", "kube-scheduler", *options)
    start(
        "kube-proxy",
        "kube-proxy",
        config,
        "--proxy-mode=nftables",
        "--hostname-override=node-1",
        f"--cluster-cidr={network.POD_RANGE}",
        # These would otherwise change limits that are not specific to the test's namespaces.
        "--conntrack-max-per-core=0",
        "--oom-score-adj=0",
    )
