"""Checks the values that the other scenarios do not use, against the real API server but without running pods."""

import json

import yaml

from tests.lab.kubernetes import control_plane, network
from tests.lab.kubernetes.support import CHART, ROOT, attempt, refused, run, step

OPTIONS = """
fullnameOverride: a-name-that-is-much-too-long-for-a-stateful-set-and-its-pods
image: { pullSecrets: [registry] }
shards: 10
topologyKey: topology.kubernetes.io/zone
group: { settings: { quorum: 3, failovers-max: 0, forget-replicas-after: 86400000 } }
tls: { enabled: true, existingSecret: from-cert-manager }
server:
  config: |
    maxmemory 1gb
    user app on >a$$b$(POD_NAME)
    appendfsync always
  antiAffinity: hard
  persistence: { storageClass: fast }
  nodeSelector: { disk: ssd }
  tolerations: [{ key: dedicated, operator: Exists }]
  podLabels: { team: data }
  extraEnv: [{ name: VEDETTE_LOG_FORMAT, value: json }]
archive: { url: "s3://bucket/db", existingSecret: store, serviceAccountName: archiver }
sentinel:
  antiAffinity: none
  config: { tls-peers: false }
  extraVolumes: [{ name: hook, secret: { secretName: hook } }]
  extraVolumeMounts: [{ name: hook, mountPath: /etc/vedette/hook }]
"""


def render(*values, stdin=""):
    text = run("helm", "template", "db", CHART, "--values=-", *(f"--set={value}" for value in values), stdin=stdin)
    return text, [resource for resource in yaml.safe_load_all(text) if resource]


def check_job_names_only_the_values():
    """Otherwise each upgrade would undo a `vedette config set` of another key."""
    _, resources = render("shards=1")
    (job,) = [job for job in of_kind(resources, "Job") if "-configure-" in job["metadata"]["name"]]
    env = {it["name"]: it.get("value") for it in job["spec"]["template"]["spec"]["containers"][0]["env"]}
    config = yaml.safe_load(env["POD_SENTINEL_YAML"])
    assert set(config["masters"][0]) == {"name", "address", "replicas"}, config
    assert set(config["clusters"][0]) == {"name", "shards"}, config
    assert not {"blast-radius-percent", "resolve-hostnames"} & set(config), config


def of_kind(resources, kind):
    return [resource for resource in resources if resource["kind"] == kind]


def assert_layout_keeps_its_fields():
    """In a rollback, the hook of an earlier revision reads the current layout."""
    first = json.loads((ROOT / "tests/released/chart-0.2.0/layout.json").read_text())
    resources = filter(None, yaml.safe_load_all(run("helm", "template", "db", CHART, "--namespace=default")))
    [text] = [it["data"]["layout.json"] for it in of_kind(resources, "ConfigMap") if "layout.json" in it["data"]]
    layout = json.loads(text)
    assert {key: layout[key] for key in first} == first | {"checksum": layout["checksum"]}


def variables(resources):
    pods = [resource["spec"]["template"]["spec"] for resource in of_kind(resources, "StatefulSet")]
    return {variable["name"]: variable.get("value") for pod in pods for variable in pod["containers"][0]["env"]}


def check_transparent_proxy():
    """Returns the manifests of a group."""
    assert not of_kind(render("shards=2")[1], "Deployment")
    override = "proxy: { mode: transparent, extraEnv: [{ name: VEDETTE_PROXY_WAIT, value: '45' }] }"
    for tls_step, expected in {"add": (True, False), "use": (True, True), "finish": (False, True)}.items():
        text, resources = render("tls.enabled=true", f"tls.step={tls_step}", stdin=override)
        (proxy,) = of_kind(resources, "Deployment")[0]["spec"]["template"]["spec"]["containers"]
        names = [variable["name"].removeprefix("VEDETTE_PROXY_") for variable in proxy["env"]]
        assert ("LISTEN_ALLOW_PLAINTEXT" in names, "SERVER_TLS" in names) == expected
        assert names.count("WAIT") == 1 and proxy["args"][3] == "mymaster"
    assert len(of_kind(render("metrics.serviceMonitor.enabled=true", stdin=override)[1], "ServiceMonitor")) == 2
    return text


def check_zones() -> str:
    """Returns manifests with replica reads."""

    def rules(*values: str) -> list[dict]:
        pods = [it["spec"]["template"]["spec"] for it in of_kind(render(*values)[1], "StatefulSet")]
        return [rule for pod in pods for rule in pod.get("topologySpreadConstraints", [])]

    groups = [rule["labelSelector"]["matchLabels"].get("vedette/group") for rule in rules("shards=2")]
    assert groups == [None, "shard-1", "shard-2"], groups
    # `null` removes a value, as --reuse-values does for one that the installed chart lacks.
    for value, expected in {"null": ["ScheduleAnyway"] * 2, "hard": ["DoNotSchedule"] * 2, "none": []}.items():
        assert [rule["whenUnsatisfiable"] for rule in rules(f"zoneSpread={value}", "readProxy=null")] == expected
    assert rules("server.topologySpreadConstraints[0].topologyKey=rack")[1:] == [{"topologyKey": "rack"}]
    for version, expected in {"1.30.0": [], "1.31.0": ["PreferClose"], "1.35.1-gke.1": ["PreferSameZone"]}.items():
        text = run("helm", "template", CHART, "--set=readProxy.enabled=true", f"--kube-version={version}")
        assert [line.split()[1] for line in text.splitlines() if "trafficDistribution" in line] == expected
    text, _ = render("readProxy.enabled=true", stdin="server: { extraEnv: [{ name: POD_ZONE, value: a }] }")
    return text


def check_snapshots_are_off_only_beside_an_aof():
    for values, has_line in {(): True, ("server.config=maxmemory 1gb",): True, ("server.config=appendonly no",): False}.items():
        assert ('save ""' in variables(render(*values)[1])["POD_SERVER_CONF"].splitlines()) == has_line, values


def check_reply_forms_change_only_on_request():
    for values, has_line in {(): False, ("server.compatibility=latest",): True}.items():
        assert ("redis-compatibility latest" in variables(render(*values)[1])["POD_SERVER_CONF"].splitlines()) == has_line


def check_archive_options():
    def backlog_sizes(*values):
        lines = variables(render(*values)[1])["POD_SERVER_CONF"].splitlines()
        return [line.split()[1] for line in lines if line.startswith("repl-backlog-size")]

    url = "archive.url=s3://bucket/db"
    assert backlog_sizes() == [] and backlog_sizes(url) == ["32mb"]
    assert backlog_sizes(url, "server.config=repl-backlog-size 8mb")[-1] == "8mb"
    for limit, sizes in {"64mb": [], "100000000": [], "512mb": ["32mb"], "1GB": ["32mb"], "0": ["32mb"]}.items():
        assert backlog_sizes(url, f"server.config=maxmemory {limit}") == sizes, limit
    assert "--upload-every" not in render(url)[0]
    assert "- --upload-every=10s\n" in render(url, "archive.uploadEvery=10s")[0]


def main():
    run("helm", "lint", "--strict", CHART)
    for value, reason in {
        "sever.replicas=3": "sever",
        "sentinel.replicas=2": "sentinel",
        "sentinel.ids={1,2}": "one id for each",
        "sentinel.featureLevelMax=3": "featureLevelMax",
        "group.settings.quorum=4": "exceeds sentinel.replicas",
        "proxy.mode=hidden": "mode",
        "zoneSpread=always": "zoneSpread",
        "readProxy.enabled=true,shards=2": "serves one group",
        "readProxy.enabled=true,readProxy.service=null": "--reset-then-reuse-values",
        "group.name=a b": "name",
        "archive.url=s3://key:secret@bucket": "url",
        "archive.url=file:///archive": "needs archive.existingClaim",
        "archive.encryptTo={AGE-SECRET-KEY-1}": "encryptTo",
        "archive.uploadEvery=21s": "uploadEvery",
        "group.settings.durability=strong": "durability",
        "group.settings.durability=sync-disk,server.persistence.enabled=false": "needs server.persistence",
    }.items():
        refused(reason, "helm", "template", CHART, f"--set={value}")

    _, resources = render("metrics.serviceMonitor.enabled=true")
    (monitor,) = of_kind(resources, "ServiceMonitor")
    scraped = [
        service["metadata"]["name"]
        for service in of_kind(resources, "Service")
        if monitor["spec"]["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
        and monitor["spec"]["endpoints"][0]["port"] in [port["name"] for port in service["spec"]["ports"]]
    ]
    assert scraped == ["db-vedette-sentinel-headless"], scraped
    _, resources = render("metrics.serviceMonitor.enabled=true,proxy.mode=transparent")
    relabelings = [monitor["spec"]["endpoints"][0]["relabelings"] for monitor in of_kind(resources, "ServiceMonitor")]
    fleet = f"{monitor['metadata']['namespace']}/db-vedette"
    assert relabelings == [[{"action": "replace", "targetLabel": "fleet", "replacement": fleet}]] * 2, relabelings

    manifests, resources = render(stdin=OPTIONS)
    assert len(of_kind(resources, "Secret")) == 1 and len(of_kind(resources, "StatefulSet")) == 11
    assert max(len(resource["metadata"]["name"]) for resource in of_kind(resources, "StatefulSet")) <= 52
    files = variables(resources)
    config = yaml.safe_load(files["POD_SENTINEL_YAML"])
    assert config["tls-peers"] is False and files["POD_SERVER_CONF"].rstrip().endswith("appendfsync always")
    assert "user app on >a$$$$b$$(POD_NAME)" in files["POD_SERVER_CONF"]
    assert config["masters"][9].items() >= yaml.safe_load(OPTIONS)["group"]["settings"].items()
    assert config["expect-archives"] == ["mycluster"]
    (archiver,) = of_kind(resources, "Deployment")[0]["spec"]["template"]["spec"]["containers"]
    assert archiver["args"][2:6] == ["archive", "run", "mycluster", "--to=s3://bucket/db"]
    assert archiver["envFrom"] == [{"secretRef": {"name": "store"}}]
    assert "VEDETTE_DEPLOYMENT" in [variable["name"] for variable in archiver["env"]]

    check_archive_options()
    check_reply_forms_change_only_on_request()
    check_snapshots_are_off_only_beside_an_aof()

    _, resources = render("shards=2", "group.settings.durability=sync")
    files = variables(resources)
    assert yaml.safe_load(files["POD_SENTINEL_YAML"])["clusters"][0]["durability"] == "sync"
    check_job_names_only_the_values()

    network.create(control_plane.NAMESPACE)
    control_plane.start_api_server()
    step("validating manifests")
    assert_layout_keeps_its_fields()
    minimal = ("server.persistence.enabled=false", "metrics.enabled=false", "podDisruptionBudget.enabled=false")
    smallest, _ = render(*minimal, "sentinel.replicas=1", "proxy.service.type=LoadBalancer")
    for text in (manifests, smallest, check_transparent_proxy(), check_zones()):
        result = attempt("kubectl", "create", "--dry-run=server", "--warnings-as-errors", "-f", "-", stdin=text)
        assert result.returncode == 0, result.stderr

    step("refusing unsafe upgrades")
    run("helm", "install", "db", CHART)
    for value, reason in {
        "shards=2": "cannot change between one group",
        "group.name=other": "group.name cannot change",
        "tls.enabled=true": "tls.enabled cannot change",
        "tls.enabled=true,tls.step=use": "tls.step=add",
        "server.replicas=1,group.settings.durability=sync": "would refuse all writes",
        "server.replicas=2": "confirmScaleDown",
    }.items():
        refused(reason, "helm", "upgrade", "db", CHART, f"--set={value}")

    step("refusing an upgrade from a chart before 0.4.0")
    relabel = ("kubectl", "label", "--overwrite", "statefulset", "db-vedette-sentinel")
    for version in ("0.1.0", "0.3.0"):
        run(*relabel, f"helm.sh/chart=vedette-{version}")
        refused(f"has chart {version}", "helm", "upgrade", "db", CHART)
    for version in ("0.4.0", "0.4.0-rc.1", "0.10.0_build.1"):
        run(*relabel, f"helm.sh/chart=vedette-{version}")
        run("helm", "upgrade", "db", CHART, "--dry-run=server")

    step("reinstalling")
    passwords = ("kubectl", "get", "secret", "db-vedette-auth", "-o", "jsonpath={.data}")
    before = run(*passwords)
    run("helm", "uninstall", "db")
    run("helm", "install", "db", CHART)
    assert run(*passwords) == before
