"""Two data hosts, a witness and a standby zone: hosts of each kind change, and a password is rotated."""

from tests.lab.hosts import Host, SystemdFleet, wait_until
from tests.lab.install.rotation import PAGE, status
from tests.lab.install.steps import assert_refused, dismiss, install, peers


def states(fleet: SystemdFleet) -> dict[int, str]:
    return {peer["id"]: peer["state"] for peer in peers(fleet)}


def units(host: Host) -> list[str]:
    return host.run("cd /etc/systemd/system/multi-user.target.wants; echo vedette-*", quiet=True).split()


with SystemdFleet(count=4, spare=2) as fleet:
    first, second, standby, witness, new_standby, new_witness = fleet.machines
    output = first.run(
        "vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --witness 10.0.0.4 --tls --proxy --standby-zone far"
        " --zone 10.0.0.1=a,10.0.0.2=b,10.0.0.3=far,10.0.0.4=c --durability sync --when-degraded continue"
    )
    first.run("\n".join(line for line in output.splitlines() if line.strip().startswith("scp ")))
    for host in fleet.hosts:
        host.run(f"./{host.address}/install")
    fleet.wait_until_healthy()
    wait_until("the standby has no vote", lambda: states(fleet) == {1: "voter", 2: "voter", 3: "standby", 4: "voter"})
    assert units(witness) == ["vedette-sentinel@4.service"]

    assert_refused(first, "add 10.0.0.5", "zones so far: a, b, c, far")
    assert_refused(first, "replace 10.0.0.2 10.0.0.5 --zone far", "use --zone b")
    assert_refused(first, "replace 10.0.0.2 10.0.0.5 --witness", "omit --witness")
    assert_refused(first, "remove 10.0.0.4 --yes", "number of sentinels would be 2")
    assert "fra is a new zone" in first.run("vedette host add 10.0.0.5 --zone fra")
    assert "most servers of mymaster" in first.run("vedette host add 10.0.0.5 --zone a")

    install(fleet, first, first.run("vedette host add 10.0.0.5 --zone far"), new_standby)
    dismiss(fleet, install(fleet, first, first.run("vedette host replace 10.0.0.4 10.0.0.6"), new_witness), witness)
    assert states(fleet) == {1: "voter", 2: "voter", 3: "standby", 5: "standby", 6: "voter"}
    assert units(new_witness) == ["vedette-sentinel@6.service"]
    assert "in the zone c" in new_witness.run("vedette check /etc/vedette/*.yaml")
    (group,) = status(fleet)["groups"]
    assert group["quorum"] == 2 and len(group["sync_set"]) == 1

    for host in fleet.hosts:
        host.write("new.pass", "the-new-data-password\n")
    for step in (1, 2, 3):
        for host in fleet.hosts:
            host.recipe(PAGE, "Changing the data password", step)

    assert_refused(first, "remove 10.0.0.3 --yes", "in the standby site would be 1")
    dismiss(fleet, first.run("vedette host remove 10.0.0.3 --yes --force"), standby)
    assert states(fleet) == {1: "voter", 2: "voter", 5: "standby", 6: "voter"}
    fleet.wait_until_healthy()
