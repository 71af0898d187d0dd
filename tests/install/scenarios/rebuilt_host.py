"""The initial master's host loses its power and its disk, and is rebuilt after a password change."""

from harness import Fleet, wait_until

CLI = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli"


def role(host):
    return host.run(f"{CLI} ROLE", quiet=True).split()[0]


with Fleet() as fleet:
    fleet.install()
    first, *others = fleet.hosts
    assert first.run(f"printf 'SET greeting hello\\nWAIT 2 30000\\n' | {CLI}").split() == ["OK", "2"]

    first.recipe("docs/security.md", "Changing the data password", 0)
    for step in (1, 2, 3):
        for host in fleet.hosts:
            host.recipe("docs/security.md", "Changing the data password", step)

    first.power_off()
    wait_until("a replica is promoted", lambda: any(role(host) == "master" for host in others))
    first.run("rm -r /etc/vedette /etc/credstore /var/lib/vedette /var/lib/private/vedette")
    first.reconnect()
    others[0].recipe("docs/install.md", "Rebuilding a host", 0)
    first.recipe("docs/install.md", "Rebuilding a host", 1)
    fleet.wait_until_healthy()
    assert role(first) == "slave"
    for host in fleet.hosts:
        assert host.run(f"{CLI} GET greeting") == "hello\n"
    wait_until("every sentinel votes", lambda: first.run("vedette peer list", quiet=True).count(" voter ") == 2)
