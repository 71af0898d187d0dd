"""Follows the recipes for passwords and the cluster secret in docs/rotation.md, while an application writes."""

from tests.lab.hosts import SystemdFleet, wait_until
from tests.lab.install.rotation import (
    HOSTS,
    PAGE,
    SENTINEL_PORT,
    Application,
    assert_refused,
    change_cluster_secret,
    change_data_password,
    has_extra_passwords,
)

with SystemdFleet() as fleet:
    fleet.install()
    first = fleet.hosts[0]
    with Application(fleet) as application:
        first.run(": > empty; printf 'a\\nb\\n' > two")
        assert_refused(first, "data-password add empty", "must hold one line")
        assert_refused(first, "data-password add two", "must hold one line")
        assert_refused(first, "data-password use", "has no new password")

        def fail_over_with_mixed_passwords():
            assert_refused(first, "data-password finish", "10.0.0.2:26379 logs in with another password")
            application.kill_master()

        change_data_password(fleet, application, fail_over_with_mixed_passwords)

        heading, old = "Changing the sentinel password", application.settings
        first.recipe(PAGE, heading, 0)
        application.on_each_host(heading, 1)
        application.on_each_host(heading, 2, lambda: first.run("systemctl restart vedette-sentinel@1"))
        first.recipe(PAGE, "Rotating passwords and certificates")
        application.configure(sentinel_password=first.read("sentinel.new").strip())
        application.on_each_host(heading, 3)
        wait_until("no extra password is left", lambda: not has_extra_passwords(fleet))
        assert not any(old.works(host, SENTINEL_PORT) for host in HOSTS)

        # A stored password cannot be decrypted afterwards, so the sentinels fall back to their files.
        store = "vedette config set mymaster --auth-pass-file /etc/vedette/secrets/data.pass"
        first.run(store)
        change_cluster_secret(fleet, application)
        wait_until("the stored password is reported", lambda: "cannot be decrypted" in first.journal(lines=200))
        first.run(store)
        for host in fleet.hosts:
            assert host.read("/etc/credstore/vedette.cluster-secret") == first.read("cluster.new")
        application.kill_master()
