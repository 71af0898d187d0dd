"""Turns on TLS, renews the certificates and replaces the CA as the manual says, while an application writes."""

import ssl
from contextlib import closing
from dataclasses import replace

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.rotation import (
    PAGE,
    Application,
    addresses,
    assert_refused,
    turn_on_tls,
)


def presents_newest_certificate(settings, host, port):
    with closing(settings.connect(host, port)) as connection:
        presented = connection.socket.getpeercert(binary_form=True)
    return presented == ssl.PEM_cert_to_DER_cert(first.read(f"vedette-fleet/{host}/tls/host.crt"))


def accepts_client_certificate(folder):
    login = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass)"
    tls = f"--tls --cacert /etc/vedette/tls/ca.crt --cert {folder}/host.crt --key {folder}/host.key"
    return first.attempt(f"{login} redis-cli {tls} -h 10.0.0.3 PING").stdout == "PONG\n"


with SystemdFleet() as fleet:
    fleet.install()
    first = fleet.hosts[0]
    with Application(fleet) as application:
        turn_on_tls(fleet, application, halfway=application.kill_master)
        daemons = addresses(fleet)

        first.run("vedette certs --hosts 10.0.0.1 --alt-name a.example --alt-name b.example")
        own = "vedette-fleet/10.0.0.1/tls"
        first.run(f"vedette rotate certificate {own}; vedette certs --hosts 10.0.0.1 --drop-name b.example")
        for step in ("certificate", "certificate --force", "ca add", "ca use"):
            assert_refused(first, f"{step} {own}", "--drop-name b.example\n")
        first.run(f"vedette rotate certificate {own} --drop-name b.example")

        heading = "Renewing certificates"
        first.recipe(PAGE, heading, 0)
        assert not presents_newest_certificate(application.settings, *daemons[0])
        application.on_each_host(heading, 1)
        wait_until(
            "all present the new certificates",
            lambda: all(presents_newest_certificate(application.settings, *daemon) for daemon in daemons),
        )

        heading, old_ca = "Replacing the CA", application.settings.ca
        first.run("cp -r /etc/vedette/tls old-tls")
        first.recipe(PAGE, heading, 0)
        new_ca = first.read("vedette-fleet/ca/ca.crt")
        application.on_each_host(heading, 1, lambda: assert_refused(first, "ca use tls", "10.0.0.2:6379"))
        application.configure(ca=old_ca + new_ca)

        def fail_over_with_mixed_certificates():
            assert_refused(first, "ca finish tls", "10.0.0.2:6379")
            application.kill_master()

        application.on_each_host(heading, 2, fail_over_with_mixed_certificates)
        assert accepts_client_certificate("old-tls")
        application.on_each_host(heading, 3)
        application.configure(ca=new_ca)
        assert "a.example" in first.run("openssl x509 -noout -ext subjectAltName -in /etc/vedette/tls/host.crt")
        wait_until("the old CA is not trusted", lambda: not accepts_client_certificate("old-tls"))
        assert not any(replace(application.settings, ca=old_ca).works(*daemon) for daemon in daemons)
        application.kill_master()
