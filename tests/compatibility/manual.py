"""Reads the ACL rules that a release's manual gives for each task."""

import re

TABLE_PAGE = "docs/reference/permissions.md"
SERVERS, SENTINELS = "servers", "sentinels"
ALL_KEYS = "~*"

# The manuals of 0.2.0 and 0.3.0 have no such table. For each task: the page, the text before the rules, and the rules
# that the page states in words.
PLACES_0_2_0 = {
    ("Sentinel", SERVERS): ("security.md", "user sentinel on >SECRET "),
    ("Sentinel, bundled servers", SERVERS): ("security.md", "On bundled servers, add `"),
    ("Replication", SERVERS): ("reference/data-server.md", "`masteruser` needs `"),
    ("Proxy", SENTINELS): ("proxy.md", "| On sentinels | `"),
    ("Proxy", SERVERS): ("proxy.md", "| On bundled servers (`--server-user`, optional) | `"),
    ("Agent", SERVERS): ("failover.md", "| Server | `auth-user` | `"),
    ("Agent", SENTINELS): ("failover.md", "| Sentinels | `sentinel-user` | `"),
    ("Backup", SERVERS): ("backup.md", "| `backup`, and saving before a restore | `"),
    ("Restore", SERVERS): ("backup.md", "| `restore` | `"),
    ("Restore, atomic", SERVERS): ("backup.md", "| An atomic restore | Also `"),
    ("Restore, atomic", SENTINELS): ("backup.md", "| An atomic restore | Also `...`, and `"),
    ("Archive", SERVERS): ("archive.md", "Its server user needs `"),
    ("Archive", SENTINELS): ("security.md", "An archiver needs `"),
    ("Verify", SERVERS): ("verify.md", "A restricted user needs `"),
    ("Verify, repair", SERVERS): ("verify.md", "A restricted user needs `...`, and `"),
    ("Verify, stock servers", SERVERS): ("verify.md", "slower and needs `", ALL_KEYS),
    ("Migrate a cluster", SERVERS): ("migration.md", "The old cluster's user needs `"),
}
BACKUP_SHARED, RESTORE_SHARED = "| Users and settings in a backup or an archive | Also `", "| Restoring users and settings | Also `"
PLACES_0_3_0 = PLACES_0_2_0 | {
    ("Backup, users and settings", SERVERS): ("backup.md", BACKUP_SHARED),
    ("Backup, users and settings", SENTINELS): ("backup.md", f"{BACKUP_SHARED}...`, and `"),
    ("Restore, users and settings", SERVERS): ("backup.md", RESTORE_SHARED),
    ("Restore, users and settings", SENTINELS): ("backup.md", f"{RESTORE_SHARED}...`, and `"),
    ("Migrate a group", SERVERS): ("migration.md", "It needs the same permissions, including `"),
    ("Migrate a cluster", SERVERS): ("migration.md", "| Always | `"),
}
PLACES = {"34b65939": PLACES_0_2_0, "5c745eb9": PLACES_0_3_0}


class MissingRules(Exception):
    pass


def read_rules(tree, release):
    """The rules of each (task, SERVERS or SENTINELS), from the source tree of a release."""
    if release in PLACES:
        return {key: rules_in_text(tree, *place) for key, place in PLACES[release].items()}
    rules = rules_in_table(tree)
    if missing := [key for key in PLACES_0_3_0 if not rules.get(key)]:
        raise MissingRules(f"{TABLE_PAGE} needs a row `| Task | On | Rules |` for each of {missing}")
    return rules


def read_page(tree, page):
    try:
        return (tree / page).read_text()
    except FileNotFoundError:
        raise MissingRules(f"the manual has no {page}") from None


def split_rules(text):
    return text.replace("\\|", "|").split()


def rules_in_text(tree, page, before, *in_words):
    """In `before`, `...` stands for other rules, and a space may be a line break."""
    pattern = re.escape(before).replace(r"\ ", r"\s").replace(r"\.\.\.", "[^`]+") + "([^`]+)`"
    found = re.findall(pattern, read_page(tree, f"docs/{page}"))
    if len(found) != 1:
        raise MissingRules(f"docs/{page} has {len(found)} lists of rules after {before!r}, not one")
    return [*split_rules(found[0]), *in_words]


def rules_in_table(tree):
    rules = {}
    for line in read_page(tree, TABLE_PAGE).splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) >= 3 and cells[1] in (SERVERS, SENTINELS):
            rules[cells[0], cells[1]] = split_rules(" ".join(re.findall("`([^`]+)`", cells[2])))
    return rules
