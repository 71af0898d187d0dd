"""A new host gets the priority and the zones of the host that it replaces, and never those of another host."""

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.rotation import status
from tests.lab.install.steps import cut_power, dismiss, install, on_server

NEW_FILE = "vedette-fleet/10.0.0.4/server-6379.conf"


def reported(fleet, host):
    replicas = status(fleet)["groups"][0]["replicas"]
    return next(((it["priority"], it["zone"]) for it in replicas if it["address"] == f"{host.address}:6379"), None)


with SystemdFleet(spare=1) as fleet:
    first, _, third, fourth = fleet.machines
    fleet.install("--tls")
    first.run("cd /etc/vedette; echo 'availability-zone near' > own.inc; echo include $PWD/own.inc >> server-6379.conf")
    first.run("vedette config set mymaster zones 10.0.0.3:6379=far")
    on_server(third, "CONFIG SET replica-priority 0 availability-zone far")

    output = first.run("vedette host add 10.0.0.4")
    assert "availability-zone is not set" in output and "10.0.0.4:6379=ZONE" in output
    assert not first.succeeds("grep -r availability-zone vedette-fleet/10.0.0.4")

    steps = first.run("vedette host replace 10.0.0.3 10.0.0.4")
    dismiss(fleet, install(fleet, first, steps, fourth), third)
    assert on_server(fourth, "CONFIG GET replica-priority")[1] == "0"
    assert on_server(fourth, "CONFIG GET availability-zone")[1] == "far"
    wait_until("the sentinels show the priority and the zone", lambda: reported(fleet, fourth) == (0, "far"))

    print("The host is lost. The sentinels know its last priority, and only its folder has its zone.")
    on_server(fourth, "CONFIG SET replica-priority 7")
    wait_until("the sentinels show the new priority", lambda: reported(fleet, fourth) == (7, "far"))
    cut_power(fleet, fourth)
    first.run("vedette host replace 10.0.0.4")
    assert {"replica-priority 7", "availability-zone far"} <= set(first.read(NEW_FILE).splitlines())

    first.run("rm -r vedette-fleet/10.0.0.4")
    assert "availability-zone is not set" in first.run("vedette host replace 10.0.0.4")
    assert not first.succeeds("grep -r availability-zone vedette-fleet/10.0.0.4")

    print("A host that is rebuilt in another zone also changes its entry in `zones`.")
    first.run("vedette host replace 10.0.0.4 --zone other")
    assert "--zone=other" in first.read("vedette-fleet/10.0.0.4/install")
