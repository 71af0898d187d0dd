"""The initial master's host loses its power and its disk, and is rebuilt after a password change."""

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.steps import printed

CLI = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli"


def role(host):
    return host.run(f"{CLI} ROLE", quiet=True).split()[0]


with SystemdFleet() as fleet:
    fleet.install()
    first, *others = fleet.hosts
    assert first.run(f"printf 'SET greeting hello\\nWAIT 2 30000\\n' | {CLI}").split() == ["OK", "2"]

    first.recipe("docs/rotation.md", "Changing the data password", 0)
    for step in (1, 2, 3):
        for host in fleet.hosts:
            host.recipe("docs/rotation.md", "Changing the data password", step)

    first.run("scp -r vedette-fleet 10.0.0.2:; rm -r 10.0.0.1")
    first.power_off()
    wait_until("a replica is promoted", lambda: any(role(host) == "master" for host in others))
    first.run("rm -r /etc/vedette /etc/credstore /var/lib/vedette /var/lib/private/vedette")
    first.reconnect()
    steps = others[0].recipe("docs/hosts.md", "Rebuilding a host")
    others[0].run(printed(steps, "scp "))
    first.run(printed(steps, "sudo ./"))
    fleet.wait_until_healthy()
    assert role(first) == "slave"
    for host in fleet.hosts:
        assert host.run(f"{CLI} GET greeting") == "hello\n"
    wait_until("every sentinel votes", lambda: first.run("vedette peer list", quiet=True).count(" voter ") == 2)
