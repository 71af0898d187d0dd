"""Replaces every host of a group that the last release generated, after rotations, edits and failovers."""

import shutil

from tests.lab.hosts import SystemdFleet, blocks
from tests.lab.install.rotation import Application, change_data_password
from tests.lab.install.steps import (
    PAGE,
    assert_refused,
    assert_settled,
    cut_power,
    dismiss,
    install,
    on_server,
    reboot,
)
from tests.lab.programs import released_binary

RELEASED = released_binary()

with SystemdFleet(spare=3) as fleet:
    first, second, third, fourth, fifth, sixth = fleet.machines
    shutil.copy(RELEASED, fleet.shared / "released")
    fleet.install("--tls", program="/mnt/shared/released")
    with Application(fleet) as application:
        change_data_password(fleet, application)
        first.run("mv vedette-fleet/ca ca.old; vedette certs --hosts 10.0.0.1,10.0.0.2,10.0.0.3")
        assert_refused(first, "add 10.0.0.4", "not a CA that the fleet trusts")
        for step in ("add", "use", "finish"):
            for host in fleet.hosts:
                host.run(f"vedette rotate ca {step} ../host1/vedette-fleet/{host.address}/tls", quiet=True)
            application.configure(ca=first.read("/etc/vedette/tls/ca.crt"))
        for host in fleet.hosts:
            host.run("cd /etc/vedette; echo 'hz 20' > tuning.inc; echo include $PWD/tuning.inc >> server-6379.conf")
            # A new host must get the fleet's lines, and not those that `vedette init` would write.
            host.run("sed -i '/^redis-compatibility /d' /etc/vedette/server-6379.conf")
        first.run("scp -r vedette-fleet 10.0.0.3:; scp -r vedette-fleet 10.0.0.6:")
        assert_refused(sixth, "add 10.0.0.4", "run the command there with sudo")
        assert_refused(third, "add 10.0.0.2", "already a host")
        assert_refused(third, "add 10.0.0.4 --dir absent", "no folder for any host")
        assert_refused(third, "replace 10.0.0.9 10.0.0.4", "not a host of the fleet")
        assert_refused(third, "remove 10.0.0.2 --yes", "vedette host replace 10.0.0.2")

        print("The master's host is lost after its successor's folder was written.")
        third.run("chown -R nobody vedette-fleet")
        steps = third.recipe(PAGE, "Replace a host")
        assert not third.run("find vedette-fleet ! -user nobody")
        with application.outage():
            cut_power(fleet, first)
            install(fleet, third, steps, fourth)
        assert_settled(fleet, voters=3)

        with application.outage():
            steps = third.run("vedette host replace 10.0.0.2 10.0.0.5")
            dismiss(fleet, install(fleet, third, steps, fifth), second)
        assert_settled(fleet, voters=3)

        print("The last original host loses its directories. Its files name no other current host.")
        with application.outage():
            third.run(blocks("docs/install-by-hand.md", "A lost directory")[0])
            fleet.wait_until_healthy()
            third.run("systemctl stop vedette-server@6379; rm -r /var/lib/vedette/server-6379/*")
            third.power_on()
        assert_settled(fleet, voters=3)

        third.run("scp -r vedette-fleet 10.0.0.4:")
        with application.outage():
            steps = fourth.run("vedette host replace 10.0.0.3 10.0.0.6")
            dismiss(fleet, install(fleet, fourth, steps, sixth), third)
        assert "kept" not in sixth.run("./10.0.0.6/install")
        with application.outage():
            reboot(fleet, lambda group: group["master"]["odown"])
        assert_settled(fleet, voters=3)
        for host in fleet.hosts:
            assert on_server(host, "CONFIG GET redis-compatibility")[1] == "default"
            assert on_server(host, "CONFIG GET hz")[1] == "20"
        application.kill_master()
