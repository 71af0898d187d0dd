"""Follows "Installing by hand" in docs/install-by-hand.md."""

from tests.lab.hosts import SystemdFleet, blocks

with SystemdFleet(binary=False) as fleet:
    secrets, install = blocks("docs/install-by-hand.md", "Installing by hand")
    first = fleet.hosts[0]
    first.run(secrets)
    for host in fleet.hosts:
        if host is not first:
            first.run(f"scp cluster.secret *.pass {host.address}:", quiet=True)
        host.run("mkdir -p target/release; ln -s /mnt/shared/vedette target/release; ln -s /mnt/checkout/systemd")
        host.run(install.replace("id=1\n", f"id={host.number}\n"), quiet=True)
    fleet.wait_until_healthy()
    status = first.run("vedette status")
    assert "require-supervision" not in status, status
    first.run("vedette backup mymaster --output backup.rdb")
