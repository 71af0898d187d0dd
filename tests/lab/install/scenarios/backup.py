"""Follows the recipes of docs/backup.md on a fleet with passwords and TLS."""

import json
import shlex

from tests.lab.hosts import SystemdFleet, blocks, wait_until

PAGE = "docs/backup.md"
BACKUP = "/var/backups/vedette/first.rdb"
# Stores objects as files.
AWS = """#!/bin/bash
mkdir -p /tmp/backups
from=${3/#s3:\\//\\/tmp} to=${4/#s3:\\//\\/tmp}
if [ "$2" = mv ]; then mv "$from" "$to"; elif [ "$from" = - ]; then cat > "$to"; else cat "$from"; fi
"""


def redis(host, address, command):
    login = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass)"
    return host.run(f"{login} redis-cli -e --tls --cacert /etc/vedette/tls/ca.crt -h {address} {command}", quiet=True)


def on_master(host, command):
    master = json.loads(host.run("vedette status --json", quiet=True))["groups"][0]["master"]["address"]
    return redis(host, master.split(":")[0], command).split()


def on_terminal(host, script, answer):
    """Runs a script on a pseudo-terminal, and types the answer."""
    return host.attempt(f"script -qec {shlex.quote(script)} /dev/null", stdin=f"{answer}\n")


def recipe_on_terminal(host, heading):
    result = on_terminal(host, "set -e\n" + "".join(blocks(PAGE, heading)), "yes")
    print(result.stdout)
    assert result.returncode == 0 and "Type yes" in result.stdout, result


with SystemdFleet() as fleet:
    fleet.install("--tls")
    a = fleet.hosts[0]
    for host in fleet.hosts:
        # This directory is read-only in the sandbox.
        host.run("mount -t tmpfs none /var/backups", quiet=True)
    read = "MGET customer:1 order:1 later"
    change = "MSET customer:1 changed order:1 changed later 1"
    on_master(a, "MSET customer:1 Ada order:1 book")

    a.recipe(PAGE, "Taking a backup")
    a.recipe(PAGE, "Daily backups with a systemd timer")
    assert "2 keys" in a.run("vedette backup --verify /var/backups/vedette/daily-*Z.rdb")
    a.run("systemctl is-active vedette-backup.timer")
    assert "2 keys" in a.recipe(PAGE, "Compression")
    a.write("/usr/local/bin/aws", AWS)
    a.run("chmod 755 /usr/local/bin/aws")
    a.recipe(PAGE, "Object stores", index=0)

    on_master(a, change)
    refused = on_terminal(a, "vedette backup -o -", "")
    assert refused.returncode == 2 and "is a terminal" in refused.stdout, refused
    declined = on_terminal(a, f"cat {BACKUP} | vedette restore mymaster -", "no")
    assert declined.returncode == 1 and "declined" in declined.stdout, declined
    recipe_on_terminal(a, "Restoring single keys")
    assert on_master(a, read) == ["Ada", "changed", "1"]
    recipe_on_terminal(a, "Restoring")
    assert on_master(a, read) == ["Ada", "book"]
    on_master(a, change)
    a.recipe(PAGE, "Object stores", index=1)
    assert on_master(a, read) == ["Ada", "book"]

    # The permissions that the page lists are enough.
    users = {
        "backup": "+info +replconf +psync",
        "restore": "'~*' +@write +@connection +@transaction +info '+config|get'",
    }
    for host in fleet.hosts:
        for user, rules in users.items():
            redis(a, host.address, f"ACL SETUSER {user} on '>secret' {rules}")
    a.write("user.pass", "secret\n")
    a.run("vedette backup -o limited.rdb --server-user backup --server-password-file user.pass")
    a.run("vedette restore mymaster limited.rdb --yes --server-user restore --server-password-file user.pass")

    on_master(a, change)
    a.run(f"cp {BACKUP} /mnt/shared/")
    for host in fleet.hosts[1:]:
        host.run(f"install -D /mnt/shared/first.rdb {BACKUP}")
    for step in range(3):
        for host in fleet.hosts:
            host.recipe(PAGE, "Restoring with the servers stopped", index=step)
    fleet.wait_until_healthy()
    for host in fleet.hosts:
        wait_until(f"{host.name} has the backup", lambda h=host: redis(a, h.address, read).split() == ["Ada", "book"])
