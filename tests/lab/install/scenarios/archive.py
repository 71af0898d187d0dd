"""Installs archivers with `vedette init --archive` on a fleet with TLS, rotates the passwords, and restores."""

import json
import time

from tests.lab.hosts import Host, SystemdFleet, wait_until

URL = "file:///var/lib/archive"
UNIT = "vedette-archive@mymaster"


def problems(host: Host) -> list[str]:
    return [problem["kind"] for problem in json.loads(host.attempt("vedette status --json").stdout)["problems"]]


def on_master(host: Host, command: str) -> str:
    master = json.loads(host.attempt("vedette status --json").stdout)["groups"][0]["master"]["address"].split(":")[0]
    login = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass)"
    return str(host.run(f"{login} redis-cli -e --tls --cacert /etc/vedette/tls/ca.crt -h {master} {command}")).strip()


with SystemdFleet() as fleet:
    fleet.install(f"--tls --archive {URL}")
    a = fleet.hosts[0]
    assert URL in a.run("vedette status")
    for password in ("data-password", "sentinel-password"):
        for step in ("add new.pass", "use", "finish"):
            for host in fleet.hosts:
                host.run(f"echo new-{password} > new.pass; vedette rotate {password} {step}", quiet=True)
    # The archivers have to log in again.
    for host in fleet.hosts:
        host.run("systemctl restart 'vedette-server@*'")
        fleet.wait_until_healthy()
        host.run("systemctl restart 'vedette-sentinel@*'")
        fleet.wait_until_healthy()

    on_master(a, "SET customer:1 Ada")
    # A restore is exact to one second.
    time.sleep(1.5)
    moment = a.run("date -u +%FT%T.%3NZ").strip()
    time.sleep(1.5)
    on_master(a, "FLUSHALL")
    wait_until("the flush is archived", lambda: "FLUSHALL" in a.attempt(f"vedette archive list {URL}").stdout)
    a.run(f"vedette restore mymaster {URL} --at {moment} --yes")
    assert on_master(a, "GET customer:1") == "Ada"
    fleet.wait_until_healthy()

    for host in fleet.hosts:
        assert host.run(f"systemctl show --value -p NRestarts {UNIT}").strip() == "0"
        host.run(f"systemctl stop {UNIT}; ! systemctl is-failed {UNIT}")
    wait_until("the archive has stopped", lambda: all("archive-stopped" in problems(host) for host in fleet.hosts))
    a.run("vedette archive forget mymaster")
    assert "archive-missing" in problems(a)
