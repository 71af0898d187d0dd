"""The weeks after an installation, from the guides alone, on one fleet whose application writes throughout."""

from tests.lab.hosts import SystemdFleet, blocks, wait_until
from tests.lab.install.rotation import Application
from tests.lab.install.steps import (
    PAGE,
    assert_settled,
    dismiss,
    install,
    master_host,
    on_server,
)

ALIAS = "cache.example.test"


def change_user_and_setting():
    assert on_server(first, "ACL SETUSER app on '>app-password' '~*' +@all") == ["OK"]
    first.run("sudo vedette config set mymaster maxmemory 1gb")


def assert_user_and_setting(host):
    assert on_server(host, "AUTH app app-password") == ["OK"]
    assert on_server(host, "CONFIG GET maxmemory") == ["maxmemory", str(2**30)]


def presented_certificate(host):
    verify = f"-CAfile /etc/vedette/tls/ca.crt -verify_return_error -verify_hostname {ALIAS}"
    return host.run(f"openssl s_client -connect {host.address}:6379 {verify} > session; openssl x509 < session", quiet=True)


def renew_certificates():
    heading = "Renewing certificates"
    first.run(blocks("docs/rotation.md", heading)[0].replace(first.address, fourth.address))
    application.on_each_host(heading, 1)
    issued = {host: first.read(f"vedette-fleet/{host.address}/tls/host.crt") for host in fleet.hosts}
    wait_until("the new certificates are in use", lambda: all(presented_certificate(h) == issued[h] for h in issued))


def restart(host, unit):
    host.run(f"sudo systemctl restart '{unit}'")
    fleet.wait_until_healthy()
    application.check()


def upgrade():
    """Installs the same release again. tests/lab/upgrade covers the change from earlier ones."""
    for host in fleet.hosts:
        host.install_binary()
        host.recipe("docs/install-by-hand.md", "Checking configuration files")
    fourth.run("sudo vedette upgrade hold")
    for host in fleet.hosts:
        restart(host, "vedette-sentinel@*")
    master = master_host(fleet)
    for host in fleet.hosts:
        if host is not master:
            restart(host, "vedette-server@6379")
    with application.outage():
        master.run("sudo vedette failover mymaster")
    restart(master, "vedette-server@6379")
    fourth.run("sudo vedette upgrade status; sudo vedette upgrade confirm")


with SystemdFleet(spare=1) as fleet:
    first, _, _, fourth = fleet.machines
    fleet.install(f"--tls --alt-name {ALIAS}")
    with Application(fleet) as application:
        change_user_and_setting()

        install(fleet, first, first.recipe(PAGE, "Add a host"), fourth)
        assert_settled(fleet, voters=3)
        assert on_server(fourth, "CONFIG GET redis-compatibility")[1] == "latest"
        assert_user_and_setting(fourth)

        assert master_host(fleet) is first
        # A switchover closes the connections to the old master.
        with application.outage():
            dismiss(fleet, first.recipe(PAGE, "Remove a host"), first)
        assert_settled(fleet, voters=3)

        renew_certificates()
        upgrade()
        assert_settled(fleet, voters=3)
        for host in fleet.hosts:
            assert_user_and_setting(host)
