"""Follows the recipes of docs/settings.md and docs/hosts.md on a fleet with TLS and passwords."""

import json

from tests.lab.hosts import SystemdFleet, wait_until

SETTINGS_PAGE = "docs/settings.md"
PAGE = "docs/hosts.md"

with SystemdFleet() as fleet:
    fleet.install("--tls")
    first, second, third = fleet.hosts

    def groups():
        listed = json.loads(second.run("vedette group list --json", quiet=True))
        return {group["name"]: group for group in listed}

    def in_sync(name):
        return len(groups()[name]["sync_set"])

    for host in fleet.hosts:
        host.recipe(SETTINGS_PAGE, "Change a setting", index=0)
    assert second.attempt("vedette config diff").returncode == 1
    second.recipe(SETTINGS_PAGE, "Change a setting", index=1)
    second.run("vedette config diff")
    assert groups()["mymaster"]["down_after_ms"] == 3000

    third.recipe(SETTINGS_PAGE, "Change a setting without editing the files")
    third.run("vedette config apply && vedette config diff")
    assert third.run("vedette config get mymaster parallel-syncs").strip() == "2"

    for host in fleet.hosts:
        host.recipe(PAGE, "Add a group", index=0)
    second.recipe(PAGE, "Add a group", index=1)
    # The copied file then names a replica as its master.
    second.run("vedette failover mymaster")
    third.recipe(PAGE, "Add a replica")
    wait_until("the new servers are in sync", lambda: (in_sync("sessions"), in_sync("mymaster")) == (2, 3))

    first.recipe(PAGE, "Remove a group", index=0)
    for host in fleet.hosts:
        host.recipe(PAGE, "Remove a group", index=1)
    third.recipe(PAGE, "Retire a replica")
    wait_until(
        "only the original servers are left",
        lambda: {name: len(group["replicas"]) for name, group in groups().items()} == {"mymaster": 2},
    )
    fleet.wait_until_healthy()

    refused = first.attempt("setpriv --reuid 65534 --regid 65534 --clear-groups vedette status")
    assert "use sudo or join the group vedette" in refused.stdout + (refused.stderr or ""), refused
