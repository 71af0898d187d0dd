"""Reads the ACL rules that a release's manual gives for each task."""

import re
import sys

TABLE_PAGE = "docs/reference/permissions.md"
SERVERS, SENTINELS = "servers", "sentinels"
TASKS_ON_BOTH = ("Proxy", "Agent", "Restore, atomic", "Archive", "Backup, users and settings", "Restore, users and settings")
TASKS_ON_SERVERS = (
    *("Sentinel", "Sentinel, bundled servers", "Replication", "Backup", "Restore"),
    *("Verify", "Verify, repair", "Verify, stock servers", "Migrate a group", "Migrate a cluster"),
)
REQUIRED_ROWS = [(task, SERVERS) for task in TASKS_ON_BOTH + TASKS_ON_SERVERS] + [(task, SENTINELS) for task in TASKS_ON_BOTH]


def read_rules(tree):
    """The rules of each (task, SERVERS or SENTINELS), from the source tree of a release."""
    rules = {}
    for line in (tree / TABLE_PAGE).read_text().splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) >= 3 and cells[1] in (SERVERS, SENTINELS):
            rules[cells[0], cells[1]] = " ".join(re.findall("`([^`]+)`", cells[2])).replace("\\|", "|").split()
    if missing := [key for key in REQUIRED_ROWS if not rules.get(key)]:
        sys.exit(f"{TABLE_PAGE} needs a row `| Task | On | Rules |` for each of {missing}")
    return rules
