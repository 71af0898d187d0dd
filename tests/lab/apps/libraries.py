"""Installs the libraries that the applications in this folder use, starts them, and reads their journals."""

import collections
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from tests.lab.programs import ROOT

APPS = Path(__file__).resolve().parent
INSTALLED = Path(ROOT, "target", "proxy-recipes")
# The requirements of each virtual environment.
ENVIRONMENTS = {"venv": "requirements.txt", "venv-celery-5.5": "requirements-celery-5.5.txt"}
PYTHON, PYTHON_CELERY_5_5 = (f"{INSTALLED}/{name}/bin/python" for name in ENVIRONMENTS)
NPM_FILES = ("package.json", "package-lock.json")
# More variables and the command follow.
LAUNCHER = ["env", f"NODE_PATH={INSTALLED}/node_modules"]


def application(file: str, *arguments: str, python: str = PYTHON) -> list[str]:
    interpreter = {".py": python, ".js": "node", ".rb": "ruby"}[Path(file).suffix]
    return [interpreter, str(APPS / file), *arguments]


def sidekiq_worker(*options: str) -> list[str]:
    return ["sidekiq", f"--require={APPS}/sidekiq_jobs.rb", *options]


def run(*argv: object) -> None:
    if subprocess.run(argv, stdin=subprocess.DEVNULL, check=False).returncode:
        sys.exit(f"failed: {' '.join(map(str, argv))}")


def require(*names: str) -> None:
    run(f"{ROOT}/tests/support/requirements", "install", *names)


def install(*requirements: str) -> None:
    """`requirements` are further names for tests/support/requirements."""
    require("ip", "nft", "nodejs", "python3-venv", "ruby-sidekiq", *requirements)
    versions, marker = "".join((APPS / file).read_text() for file in (*NPM_FILES, *ENVIRONMENTS.values())), INSTALLED / "installed"
    if marker.exists() and marker.read_text() == versions:
        return
    print(f"installing the libraries into {INSTALLED}", flush=True)
    marker.unlink(missing_ok=True)
    for name, file in ENVIRONMENTS.items():
        run(sys.executable, "-m", "venv", "--clear", INSTALLED / name)
        run(INSTALLED / name / "bin/python", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement", APPS / file)
    for file in NPM_FILES:
        shutil.copy(APPS / file, INSTALLED)
    run("npm", "ci", "--prefix", INSTALLED, "--no-audit", "--no-fund", "--loglevel=error")
    marker.write_text(versions)


def kill(process: subprocess.Popen) -> None:
    """Ends a process that has a process group of its own, and its children, because workers fork."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Journal:
    """journal.py describes the lines."""

    def __init__(self, path: Path) -> None:
        path.touch()
        self.path, self.position = path, 0
        self.lines: dict[str, list[list[str]]] = collections.defaultdict(list)

    def read_new_lines(self) -> None:
        with self.path.open("rb") as file:
            file.seek(self.position)
            for line in file.read().split(b"\n")[:-1]:
                self.position += len(line) + 1
                kind, *fields = line.decode().split()
                self.lines[kind].append(fields)
