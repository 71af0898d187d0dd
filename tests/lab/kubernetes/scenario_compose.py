"""Checks the image, and runs the compose file with Docker Compose against Podman's API."""

import json
import os
import re
import secrets
import shutil
import urllib.request

import redis

from tests.lab.kubernetes import image
from tests.lab.kubernetes.counter import counting
from tests.lab.kubernetes.support import (
    CGROUP,
    LOGS,
    ROOT,
    WORK,
    attempt,
    refused,
    run,
    start,
    step,
    wait_for,
)
from tests.lab.kubernetes.writer import Writer

COMPOSE = ("docker-compose", "--project-directory", WORK / "compose")


def main():
    check_source_stage()
    image.build()
    check_image()
    start_podman()
    step("running a drill, which needs temporary files")
    run("podman", "run", "--rm", "--network=none", f"--cgroup-parent=/{CGROUP}", image.NAME, "drill", "kill")
    shutil.copy(ROOT / "packaging/compose/compose.yaml", WORK / "compose")
    refused("set it in .env", *COMPOSE, "up", "--detach")
    passwords = {name: secrets.token_hex(24) for name in ("DATA_PASSWORD", "SENTINEL_PASSWORD", "CLUSTER_SECRET")}
    (WORK / "compose/.env").write_text("".join(f"{name}={value}\n" for name, value in passwords.items()) + "REDIS_COMPATIBILITY=latest\n")
    try:
        up()
        writer = Writer("127.0.0.1", password=passwords["DATA_PASSWORD"])
        writer.verify()
        with urllib.request.urlopen("http://127.0.0.1:26380/master/mymaster") as response:
            assert "server-1:6379" in response.read().decode()

        step("killing the master")
        run(*COMPOSE, "kill", "server-1")
        writer.verify()
        up()

        step("docker compose down")
        save_logs()
        run(*COMPOSE, "down")
        up()
        writer.verify()

        step("killing the master behind the transparent proxy")
        with open(WORK / "compose/.env", "a") as variables:
            variables.write("COMPOSE_PROFILES=proxy\n")
        up(count=8)
        vedette = (*COMPOSE, "exec", "-T", "sentinel-1", "vedette")
        run(*vedette, "verify")
        tolerance = json.loads(attempt(*vedette, "status", "--json").stdout)["tolerance"]
        assert tolerance["critical"] == [{"kind": "host", "name": "compose"}], tolerance
        run(*vedette, "config", "set", "mymaster", "durability", "sync")
        master = json.loads(attempt(*vedette, "status", "--json").stdout)["groups"][0]["master"]["address"]
        with counting(redis.Connection("127.0.0.1", 6390, password=passwords["DATA_PASSWORD"], socket_timeout=60)):
            run(*COMPOSE, "kill", master.split(":")[0])
    finally:
        save_logs()
        attempt(*COMPOSE, "down", "--volumes", "--timeout=0")


def check_source_stage():
    """The stage is not built here, so at least check that it gets the files that the code embeds."""
    copied = (ROOT / "Containerfile").read_text().partition("RUN cargo build")[0].split()
    allowed = (ROOT / ".dockerignore").read_text().split()
    for source in (ROOT / "src").rglob("*.rs"):
        if source.name.endswith("tests.rs"):
            continue
        code = re.split(r"#\[cfg\(test\)\]\s+mod \w+ \{", source.read_text())[0]
        for path in re.findall(r'include_(?:str|bytes)!\(\s*"([^"]+)"', code):
            top = (source.parent / path).resolve().relative_to(ROOT).parts[0]
            assert top in copied and f"!{top}" in allowed, f"{source} embeds {path}, which the build stage lacks"


def check_image():
    root, config = image.unpack()
    files = [path for path in root.rglob("*") if path.is_file()]
    assert [path.name for path in files if path.parent.name in ("bin", "sbin")] == ["vedette"]
    assert (root / "etc/ssl/certs/ca-certificates.crt").stat().st_size > 0
    assert (root / "usr/share/doc/vedette/copyright").read_text() == image.COPYRIGHT
    assert (root / "usr/share/common-licenses/Apache-2.0").exists()
    assert config["User"] == "65532:65532"
    step(f"the image has {len(files)} files and {sum(path.stat().st_size for path in files) / 1e6:.0f} MB")


def start_podman():
    # No systemd runs here, and resource limits are left as they are.
    (WORK / "containers.conf").write_text(f"""
        [containers]
        default_ulimits = []
        [network]
        network_backend = "netavark"
        network_config_dir = "{WORK}/networks"
        [engine]
        runtime = "runc"
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        lock_type = "file"
        static_dir = "{WORK}/podman"
        volume_path = "{WORK}/volumes"
    """)
    # Podman's DNS server would forward unknown names to the machine's resolver.
    (WORK / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    run("mount", "--bind", WORK / "resolv.conf", "/etc/resolv.conf")
    os.environ["CONTAINERS_CONF"] = str(WORK / "containers.conf")
    os.environ["DOCKER_HOST"] = f"unix://{WORK}/podman.sock"
    start("podman", "podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"])
    wait_for("Podman's socket", (WORK / "podman.sock").exists)
    services = ("master", "proxy", *(f"{kind}-{number}" for kind in ("server", "sentinel") for number in (1, 2, 3)))
    override = {"services": {name: {"cgroup_parent": f"/{CGROUP}"} for name in services}}
    (WORK / "compose").mkdir()
    (WORK / "compose/compose.override.yaml").write_text(json.dumps(override))


def up(count=7):
    step("docker compose up")
    run(*COMPOSE, "up", "--detach", "--pull=never")
    containers = run(*COMPOSE, "ps", "--quiet", "--all").split()
    assert len(containers) == count
    # Podman schedules health checks with systemd timers, so here the test has to trigger them.
    for container in containers:
        command = ("podman", "healthcheck", "run", container)
        wait_for("healthy containers", lambda command=command: attempt(*command).returncode == 0, 120)
    status = (*COMPOSE, "exec", "-T", "sentinel-1", "vedette", "status")
    wait_for("a healthy fleet", lambda: attempt(*status).returncode == 0, 120)


def save_logs():
    with open(LOGS / "containers.log", "a") as log:
        log.write(attempt(*COMPOSE, "logs").stdout)
