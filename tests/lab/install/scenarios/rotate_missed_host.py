"""A host is down during a password rotation and while TLS is turned on, and catches up when it returns."""

from tests.lab.hosts import SystemdFleet
from tests.lab.install.rotation import PAGE, TLS_PAGE, Application, assert_refused

RESTART = "systemctl restart 'vedette-sentinel@*'"
STEPS = [
    "vedette rotate --force data-password add new.pass",
    "vedette rotate --force data-password use",
    f"vedette rotate --force tls add tls; {RESTART}",
    f"vedette rotate --force tls use; {RESTART}",
    "vedette rotate --force data-password finish",
    f"vedette rotate --force tls finish; {RESTART}",
]

with SystemdFleet() as fleet:
    fleet.install()
    first, second, absent = fleet.hosts
    first.recipe(PAGE, "Changing the data password", 0)
    first.recipe(TLS_PAGE, "Turning on TLS", 0)
    with Application(fleet) as application, application.outage():
        absent.power_off()
        assert_refused(first, "tls add tls", "10.0.0.3:26379 does not answer")
        for step in STEPS:
            first.run(step)
            # Without the check, nothing waits for the daemons to reload their files.
            second.run(f"{step}; sleep 3")
        absent.power_on()
        for step in STEPS:
            absent.run(f"{step}; sleep 3" if "password use" in step else step)
        application.configure(data_password=first.read("data.new").strip(), ca=first.read("vedette-fleet/ca/ca.crt"))
    rows = first.run("vedette rotate status").split("\n\n")[0].splitlines()[1:]
    assert len(rows) == 6 and all(row.split()[2:4] == ["TLS", "TLS"] for row in rows), rows
