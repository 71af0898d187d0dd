"""A synchronous cluster on host names, with an archive, grows to five hosts and shrinks to three.

The commands run on a machine that has only the fleet's folder.
"""

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.rotation import Application
from tests.lab.install.steps import (
    assert_refused,
    assert_settled,
    cut_power,
    dismiss,
    install,
    leader_host,
    master_host,
    reboot,
)

URL = "file:///var/lib/archive"

with SystemdFleet(spare=3) as fleet:
    first, _, _, fourth, fifth, workstation = fleet.machines
    addresses = " ".join(f"--alt-name {host.name}={host.address}" for host in fleet.hosts)
    options = f"--shards 2 --durability sync --tls {addresses} --archive {URL}"
    fleet.install(options, names=[host.name for host in fleet.hosts])
    first.run(f"scp -r vedette-fleet {workstation.name}:")
    with Application(fleet, is_cluster=True) as application:
        assert_refused(workstation, "add host4 --groups shard-9", "no group is named")
        workstation.run("cp -r vedette-fleet old; openssl rand -hex 32 | tee old/*/secrets/cluster.secret", quiet=True)
        assert_refused(workstation, "add host4 --dir old", "cluster secret")

        steps = [workstation.run(f"vedette host add {new.name} --alt-name {new.address}") for new in (fourth, fifth)]
        with application.outage():
            first.run("vedette failover shard-1")
        install(fleet, workstation, steps[1], fifth)
        install(fleet, workstation, steps[0], fourth)
        assert_settled(fleet, voters=5)
        wait_until("the new host archives", lambda: fourth.succeeds(f"vedette archive verify {URL}"))

        old = leader_host(fleet)
        assert_refused(workstation, f"remove {old.name}", "add --yes")
        with application.outage():
            dismiss(fleet, workstation.run(f"vedette host remove {old.name} --yes"), old)
        assert_settled(fleet, voters=4)

        old = master_host(fleet)
        with application.outage():
            cut_power(fleet, old)
            workstation.run(f"vedette host remove {old.name} --yes")
        assert_settled(fleet, voters=3)

    # Without any server, the leader tries the removed hosts that its file still names.
    reboot(fleet, lambda group: len(group["replicas"]) > 2)
    assert_settled(fleet, voters=3, expected=["archive-gap"])
