"""Adds archivers to an installed fleet and undoes a FLUSHALL, as docs/archive.md says."""

import json
import re

from tests.lab.hosts import SystemdFleet, blocks, wait_until

PAGE = "docs/archive.md"
POSITION = re.compile(r"before-flush-[\d-]+")
REDIS_CLI = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli -e --tls --cacert /etc/vedette/tls/ca.crt"


def on_master(host, command):
    master = json.loads(host.run("vedette status --json || true", quiet=True))["groups"][0]["master"]["address"]
    return host.run(f"{REDIS_CLI} -h {master.split(':')[0]} {command}", quiet=True).split()


with SystemdFleet() as fleet:
    fleet.install("--tls")
    for host in fleet.hosts:
        host.run("cp /mnt/checkout/systemd/vedette-archive@.service /usr/lib/systemd/system/")
        # /mnt is read-only in the sandbox.
        host.run("".join(blocks(PAGE, "Add archivers to an installed fleet")).replace("/mnt/archive", "/var/lib/archive"))

    host = fleet.hosts[1]
    load, find, plan, restore = blocks(PAGE, "Undo a FLUSHALL")
    wait_until("the archive has a restorable period", lambda: "restorable" in host.attempt(load + find).stdout)
    on_master(host, "MSET customer:1 Ada order:1 book")
    on_master(host, "FLUSHALL")
    on_master(host, "SET later 1")
    position = wait_until("the list has the flush", lambda: POSITION.search(host.attempt(load + find).stdout))[0]

    assert "gets 2 keys" in host.run(load + POSITION.sub(position, plan))
    host.run(load + POSITION.sub(f"{position} --match '*'", restore))
    assert on_master(host, "MGET customer:1 order:1 later") == ["Ada", "book", "1"]
    host.run(load + POSITION.sub(position, restore))
    assert on_master(host, "MGET customer:1 order:1 later") == ["Ada", "book"]
    fleet.wait_until_healthy()
