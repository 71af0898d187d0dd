"""Installs the libraries that the applications in this folder use, and gives the commands that start them."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.lab.programs import ROOT

HERE = Path(__file__).resolve().parent
INSTALLED = Path(ROOT, "target", "proxy-recipes")
# The requirements of each virtual environment.
ENVIRONMENTS = {"venv": "requirements.txt", "venv-celery-5.5": "requirements-celery-5.5.txt"}
PYTHON, PYTHON_CELERY_5_5 = (f"{INSTALLED}/{name}/bin/python" for name in ENVIRONMENTS)
# More variables and the command follow.
LAUNCHER = ["env", f"PYTHONPATH={HERE}", f"NODE_PATH={INSTALLED}/node_modules"]


def install(*requirements: str) -> None:
    """`requirements` are further names for tests/support/requirements."""

    def run(*argv: object) -> None:
        if subprocess.run(argv, stdin=subprocess.DEVNULL, check=False).returncode:
            sys.exit(f"failed: {' '.join(map(str, argv))}")

    run(f"{ROOT}/tests/support/requirements", "install", "ip", "nft", "npm", "python3-venv", "ruby-sidekiq", *requirements)
    package = (HERE / "package.json").read_text()
    versions, marker = package + "".join((HERE / file).read_text() for file in ENVIRONMENTS.values()), INSTALLED / "installed"
    if marker.exists() and marker.read_text() == versions:
        return
    print(f"installing the libraries into {INSTALLED}", flush=True)
    marker.unlink(missing_ok=True)
    for name, file in ENVIRONMENTS.items():
        run(sys.executable, "-m", "venv", "--clear", INSTALLED / name)
        run(INSTALLED / name / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement", HERE / file)
    (INSTALLED / "package.json").write_text(package)
    run("npm", "install", "--prefix", INSTALLED, "--no-audit", "--no-fund", "--loglevel=error")
    marker.write_text(versions)


def kill(process: subprocess.Popen) -> None:
    """Ends a process that has a process group of its own, and its children, because workers fork."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
