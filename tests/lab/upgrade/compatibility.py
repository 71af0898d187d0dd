"""Checks that what worked with the last release works with today's program.

Takes the release's installation scenarios, harness, guides and systemd units from git, and runs them unchanged. These
need root. The permissions-* scenarios run on loopback, as users that have only the ACL rules of the release's manual.
exceptions.toml lists the accepted differences.
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.lab import programs
from tests.lab.cases import logged, option_parser, run_cases, select
from tests.lab.upgrade.case import in_directory
from tests.lab.upgrade.manual import read_rules
from tests.lab.upgrade.permissions import OnBundledServers, OnStockServers

HERE = Path(__file__).resolve().parent
ROOT = Path(programs.ROOT)
RELEASE = programs.RELEASES[-1]
PERMISSIONS = {"permissions-bundled": OnBundledServers, "permissions-stock": OnStockServers}
# These are today's: the sandbox protects this machine, and the others need this checkout's history and tools.
FROM_TODAY = {"tests/systemd/sandbox": "tests/lab/sandbox", "tests/tools/released-binary": "tests/support/released-binary"}
# Where the release has its installation scenarios.
INSTALL = "tests/install"
LOGS = ROOT / "target/compatibility"
NODE_CLIENTS = ROOT / "target/released/node"
REASONS = ("wrong-result", "changelog")


@contextlib.contextmanager
def release_tree(exceptions=()):
    """The source tree of the release, with the edits of these exceptions."""
    archive = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode != 0:
        sys.exit(f"the commit {RELEASE} is not available; use a full clone (git fetch --unshallow)")
    with tempfile.TemporaryDirectory(prefix="vedette-release-") as directory:
        tree = Path(directory)
        tree.chmod(0o755)
        subprocess.run(["tar", "--extract"], input=archive.stdout, cwd=tree, check=True)
        for name, today in FROM_TODAY.items():
            (tree / name).unlink(missing_ok=True)
            (tree / name).symlink_to(ROOT / today)
        (tree / "target").mkdir()
        for entry in (ROOT / "target").glob("*"):
            (tree / "target" / entry.name).symlink_to(NODE_CLIENTS if entry.name == "node" else entry)
        for exception in exceptions:
            file = tree / exception["file"]
            text = file.read_text()
            if text.count(exception["old"]) != 1:
                sys.exit(f"exceptions.toml: {exception['old']!r} must occur once in {exception['file']} of {RELEASE}")
            file.write_text(text.replace(exception["old"], exception["new"]))
        yield tree


def install_clients():
    """A program that follows the release's manual also has the libraries of that time."""
    subprocess.run([ROOT / "tests/support/requirements", "install", "python-clients", "node-clients"], check=True)
    shutil.copytree(HERE / "node_clients", NODE_CLIENTS, dirs_exist_ok=True)
    subprocess.run(["npm", "ci", "--prefix", NODE_CLIENTS, "--no-audit", "--no-fund", "--loglevel=error"], check=True)
    (NODE_CLIENTS / "installed").touch()


def attempt(name, exceptions, log):
    with release_tree(exceptions) as tree:
        if name not in PERMISSIONS:
            return logged([tree / INSTALL / "run", name], log, cwd=tree)
        result = in_directory(lambda directory: PERMISSIONS[name](directory, False, Path(programs.VEDETTE), read_rules(tree)).run())
        log.write_text("\n".join(result.details + result.failures))
        return result


def run(name, exceptions):
    """The scenario must pass with all its exceptions, and need each of them."""
    result = attempt(name, exceptions, LOGS / f"{name}.log")
    for number, exception in enumerate([] if result.failures else exceptions, 1):
        log, others = LOGS / f"{name}-without-{number}.log", [it for it in exceptions if it is not exception]
        if not attempt(name, others, log).failures:
            result.failures.append(f"this exception no longer applies; remove it: {reason(exception)}")
        elif exception["fails-with"] not in log.read_text(errors="replace"):
            result.failures.append(f"without its exception, it does not fail with {exception['fails-with']!r}; see {log}")
        result.facts.append(f"with an exception: {reason(exception)}")
    return result


def read_exceptions(scenarios):
    exceptions = tomllib.loads((HERE / "exceptions.toml").read_text()).get("exception", [])
    keys = {"scenario", "file", "old", "new", "fails-with"}
    # The first section, which is that of today's program.
    changes = " ".join((ROOT / "CHANGELOG.md").read_text().split("\n## ")[1].split())
    for exception in exceptions:
        if set(exception) not in [keys | {key} for key in REASONS] or not reason(exception) or not exception["fails-with"]:
            sys.exit(f"exceptions.toml: each exception needs exactly {sorted(keys)} and one of {REASONS}: {exception}")
        if exception["scenario"] not in scenarios:
            sys.exit(f"exceptions.toml: {RELEASE} has no scenario {exception['scenario']}")
        if "changelog" in exception and exception["changelog"] not in changes:
            sys.exit(f"exceptions.toml: the first section of CHANGELOG.md does not say {exception['changelog']!r}")
    return exceptions


def reason(exception):
    return next(exception[key] for key in REASONS if key in exception)


def show_permissions(tree):
    for (task, place), rules in read_rules(tree).items():
        print(f"{task} on {place}: {' '.join(rules)}")


def main():
    parser = option_parser(__doc__)
    parser.add_argument(
        "--show-permissions", nargs="?", const="RELEASE", choices=["RELEASE", "WORKTREE"], help="only print the rules"
    )
    options = parser.parse_args()
    if options.show_permissions == "WORKTREE":
        return show_permissions(ROOT)
    with release_tree() as tree:
        if options.show_permissions:
            return show_permissions(tree)
        installations = sorted(file.stem for file in (tree / INSTALL / "scenarios").glob("*.py"))
    if not installations:
        sys.exit(f"{RELEASE} has no scenarios in {INSTALL}; correct INSTALL and FROM_TODAY in {__file__}")
    scenarios = [*PERMISSIONS, *installations]
    names = select(parser, options, scenarios)
    exceptions = read_exceptions(scenarios)
    programs.build_vedette()
    LOGS.mkdir(parents=True, exist_ok=True)
    install_clients()
    return run_cases(names, options, lambda name: run(name, [it for it in exceptions if it["scenario"] == name]))
