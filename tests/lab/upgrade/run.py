"""Upgrade a fleet of real processes from the last release to the working tree.

A client writes throughout, and no confirmed write may be lost. A group of bundled or stock servers is
upgraded one process at a time (rolling-*) or all at once (restart-*). A synchronous group and a cluster are
upgraded one process at a time. The rollback-* scenarios hold the feature level and return to the release.
The held-* scenarios begin with a release that is held below level 10.
access keeps the users of servers that differ, and the login of a group outside the fleet's hosts.
The proxy-* scenarios add plain clients behind the transparent proxy, which must see no error.
released-programs runs the old command line, agent, proxy and archiver against a new fleet, and new-programs runs
the new ones against an old fleet. In refusal, processes of a release that is too old meet new ones.
Uses loopback only.
"""

import os
import shutil
from functools import partial
from pathlib import Path

from tests.lab.cases import option_parser, run_cases, select
from tests.lab.programs import VEDETTE, build_vedette, released_binary
from tests.lab.upgrade.access import Access
from tests.lab.upgrade.case import in_directory
from tests.lab.upgrade.held import HeldAt5, HeldAt9
from tests.lab.upgrade.programs import NewPrograms, ReleasedPrograms
from tests.lab.upgrade.proxy import ProxyCluster, ProxySync
from tests.lab.upgrade.refusal import REFUSED_RELEASE, Refusal
from tests.lab.upgrade.rollback import (
    Rollback,
    RollbackCluster,
    RollbackReleased,
    RollbackSync,
)
from tests.lab.upgrade.scenarios import Restart, Rolling, RollingCluster, RollingSync

SCENARIOS = {
    "rolling-bundled": (Rolling, "bundled"),
    "rolling-stock": (Rolling, "stock"),
    "restart-bundled": (Restart, "bundled"),
    "restart-stock": (Restart, "stock"),
    "sync": (RollingSync, "bundled"),
    "cluster": (RollingCluster, "bundled"),
    "proxy-sync": (ProxySync, "bundled"),
    "proxy-cluster": (ProxyCluster, "bundled"),
    "rollback-bundled": (Rollback, "bundled"),
    "rollback-stock": (Rollback, "stock"),
    "rollback-sync": (RollbackSync, "bundled"),
    "rollback-cluster": (RollbackCluster, "bundled"),
    "rollback-released": (RollbackReleased, "bundled"),
    "held-9": (HeldAt9, "bundled"),
    "held-5": (HeldAt5, "bundled"),
    "access": (Access, "bundled"),
    "refusal": (Refusal, "bundled"),
    # Their agent needs a stock server.
    "released-programs": (ReleasedPrograms, "stock"),
    "new-programs": (NewPrograms, "stock"),
}


def play(name, old, directory):
    scenario, servers = SCENARIOS[name]
    upgrade = scenario(directory, servers == "bundled", old, Path(VEDETTE))
    upgrade.run()
    return f"{sum(len(writer.confirmed) for writer in upgrade.writers)} confirmed writes, {len(upgrade.incidents)} incidents"


def main():
    parser = option_parser(__doc__)
    parser.add_argument("--previous", type=os.path.abspath, metavar="FILE", help="program to upgrade from (default: build the last release)")
    options = parser.parse_args()
    names = select(parser, options, SCENARIOS)
    if any(SCENARIOS[name][1] == "stock" for name in names) and not shutil.which("redis-server"):
        parser.error("redis-server is not installed")
    old = {name: released_binary(REFUSED_RELEASE) if name == "refusal" else options.previous or released_binary() for name in names}
    build_vedette()
    if VEDETTE in old.values():
        parser.error("the old and the new program are the same file")
    return run_cases(names, options, lambda name: in_directory(partial(play, name, Path(old[name]))))
