"""Switchovers, and the restarts and reboots of docs/hosts.md."""

import time

from tests.lab.hosts import UNITS, Host, blocks
from tests.lab.install.steps import reboot_in_turn, restarting_in_turn
from tests.lab.soak import incidents
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import refuse
from tests.lab.soak.history import AtRisk
from tests.lab.soak.model import GROUP
from tests.lab.soak.remedies import START, Fault

PAGE = "docs/hosts.md"
DRAIN, REBOOT, RETURN = (block.strip() for block in blocks(PAGE, "Reboot or patch a host"))
# The exit status of a host that has got no turn.
NO_TURN = 3
SHORT_TURN_S = 15


def allow_switchover(context: Context) -> None:
    # The proxy cannot learn the outcome of a write from a stock server.
    context.expected.may_close_connections |= context.installation.is_stock


def switch_over(context: Context) -> None:
    """The second command must change nothing."""
    site, new = context.site, context.choose("replica")
    command = f"sudo vedette failover {GROUP} --to {new.address}:{site.server_port}"
    allow_switchover(context)
    assert "data loss: none" in context.any_host().run(command), "a planned switchover has reported a loss"
    site.wait_until_healthy()
    epoch = site.status()["groups"][0]["epoch"]
    context.any_host().run(command)
    assert site.master() is new and site.status()["groups"][0]["epoch"] == epoch, "the master has moved again"


def restart_all(context: Context) -> None:
    allow_switchover(context)
    context.installation.restart_hosts()


def shut_down(host: Host) -> None:
    # A sandbox cannot reboot. This stops the same units, and takes the host off the network.
    assert REBOOT == "sudo systemctl reboot"
    host.run(f"systemctl stop {UNITS}")
    host.disconnect()


def power_cycle(context: Context, host: Host) -> None:
    shut_down(host)
    time.sleep(context.chance.choice([1, incidents.alert_due_s(context)]))
    host.power_on()


def drain(context: Context, host: Host, options: str = "") -> None:
    site = context.site
    if site.master() is host:
        allow_switchover(context)
    host.run(f"{DRAIN} {options}")
    assert site.master(host) is not host, "the drained host has the master"


def refuse_restart(context: Context, host: Host, cause: Host, options: str = "") -> None:
    before = context.site.processes()
    refuse(host, f"sudo vedette host restart --wait 2 {options}", NO_TURN, cause.address)
    assert context.site.processes() == before, "a host without a turn has stopped a daemon"


def reboot(context: Context, role: str) -> None:
    host = context.choose(role)
    drain(context, host)
    refuse_restart(context, context.chance.choice(context.site.others(host)), host)
    power_cycle(context, host)
    host.run(RETURN)


def reboot_all(context: Context) -> None:
    allow_switchover(context)
    reboot_in_turn(context.site.hosts, lambda host, _: power_cycle(context, host))


def stay_down(context: Context, ending: str) -> None:
    """A drained host does not boot. It must page once its maintenance has `expired`, or its end was `forced`."""
    site, host = context.site, context.any_host()
    witness = context.chance.choice(site.others(host))

    def inject() -> None:
        drain(context, host, f"--for {SHORT_TURN_S}" * (ending == "expired"))
        expires_at = time.monotonic() + SHORT_TURN_S
        shut_down(host)
        assert not context.pager.has_paged_for_problem(), "the drain has paged"
        if ending == "forced":
            witness.run(f"{RETURN} {host.address} --force")
        else:
            time.sleep(max(0, expires_at - time.monotonic()))

    incidents.suffer(context, [host], inject)
    context.expected.at_risk = AtRisk.NONE
    incidents.recover(context, [Fault([host], START, host.power_on)])


def restart_degraded(context: Context) -> None:
    """While a replica is down, another host restarts only with --allow-degraded, and only if the fleet would survive."""
    site, down = context.site, context.choose("replica")
    host = context.chance.choice(site.others(down, site.master()))
    fault = incidents.stop_server(context, down)
    refuse_restart(context, host, down)
    if host.succeeds(f"vedette explain --lose {host.address}"):
        with restarting_in_turn([host]):
            host.run("sudo vedette host restart --allow-degraded")
    else:
        refuse_restart(context, host, host, "--allow-degraded")
    incidents.recover(context, [fault])
