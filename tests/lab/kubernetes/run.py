"""Tests the image, the compose file and the Helm chart. docs/internals/testing.md says which parts are real.

Needs root and micromamba. The logs are in target/kubernetes/logs. After the tools are installed, everything runs in namespaces that
have no route to the outside. DNS_CACHE_SECONDS (default 5) sets how long the cluster DNS keeps an answer; CoreDNS usually has 30.
"""

import os
import platform
import re
import shutil
import sys
from pathlib import Path

from tests.lab.cases import Result, logged, option_parser, run_cases, select
from tests.lab.programs import (
    PID_NAMESPACE,
    RELEASES,
    TARGET,
    build_vedette,
    command,
    install_packages,
    python,
    released_binary,
)

SCENARIOS = ("chart", "compose", "group", "tls", "cluster", "proxy", "zones", "archive", "upgrade", "manifests")
CACHE = Path(TARGET, "kubernetes")
PACKAGES = "aardvark-dns buildah iproute2 iptables mmdebstrap netavark nftables openssl podman python3-venv runc util-linux"
TOOLS = "docker-compose=5.5.1 etcd=3.4.16 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 kubernetes-server=1.34.3"
LIBRARIES = "dnslib==0.9.26 pyyaml==6.0.5 redis==8.2.1"
INTERPRETER = str(CACHE / "venv/bin/python")


def make_base_image() -> None:
    """Of this machine's release, so that the C library matches the binary, and with this machine's apt settings."""
    release, partial = platform.freedesktop_os_release()["VERSION_CODENAME"], CACHE / "base.partial.tar"
    settings = re.findall(r"(?m)^Acquire::(?:Check-|https?::Proxy).*\n", command("apt-config", "dump").stdout)
    (CACHE / "apt.conf").write_text("".join(settings))
    options = ("--quiet", "--variant=apt", "--include=binutils,ca-certificates", f"--aptopt={CACHE}/apt.conf")
    command("mmdebstrap", *options, release, str(partial), f"deb http://deb.debian.org/debian {release} main")
    partial.rename(CACHE / "base.tar")


def install_tools() -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    install_packages(*PACKAGES.split())
    if not (CACHE / "tools/bin/helm").exists():
        if not shutil.which("micromamba"):
            sys.exit("install micromamba; Kubernetes comes from conda-forge")
        print("installing Kubernetes, Helm and Compose into target/kubernetes/tools")
        command("micromamba", "create", "--quiet", "--yes", "--prefix", str(CACHE / "tools"), "-c", "conda-forge", *TOOLS.split(), text="")
    if not os.path.exists(INTERPRETER):
        command("/usr/bin/python3", "-m", "venv", str(CACHE / "venv"))
    command(INTERPRETER, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *LIBRARIES.split(), text="")
    if not (CACHE / "base.tar").exists():
        print("making a Debian base image")
        make_base_image()
    os.environ["PATH"] = f"{CACHE}/tools/bin{os.pathsep}{os.environ['PATH']}"


def run(name: str) -> Result:
    cgroup = os.environ["TEST_CGROUP"] = f"vedette-test-{os.getpid()}"
    try:
        # By default all pods together would get the CPU share of one process, and starve on a busy machine.
        if (cpu := Path("/sys/fs/cgroup/cpu")).joinpath("cpu.shares").exists():
            (cpu / cgroup).mkdir()
            (cpu / cgroup / "cpu.shares").write_text(str(12 * 1024))
        namespaces = [*PID_NAMESPACE, "--net", "--mount", "--ipc", "--uts"]
        return logged([*namespaces, *python("tests.lab.kubernetes.main", INTERPRETER), name], CACHE / "logs" / f"{name}.log")
    finally:
        # The cgroups of containers that end with their PID namespace stay behind.
        command("find", "/sys/fs/cgroup", "-depth", "-type", "d", "-regex", rf".*/{cgroup}\(/.*\)?", "-delete", check=False)


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, SCENARIOS)
    if os.geteuid():
        sys.exit("this needs root")
    install_tools()
    build_vedette()
    if "upgrade" in names:
        os.environ.update(RELEASED_COMMIT=RELEASES[-1], RELEASED_BIN=released_binary())
    return run_cases(names, options, run)
