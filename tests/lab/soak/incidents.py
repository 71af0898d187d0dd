"""What a fleet suffers. A lasting fault stays until its forecast has come true and it has paged, and only a printed remedy ends it."""

import json
import time
from collections.abc import Callable
from functools import partial

from tests.lab.hosts import Host, wait_until
from tests.lab.soak import machine
from tests.lab.soak.context import Context, Expected, Paging
from tests.lab.soak.deployment import DEADLINE_S, POLL_S, Json
from tests.lab.soak.history import SENTINELS, AtRisk
from tests.lab.soak.remedies import REPAIR_DISK, REPAIR_NETWORK, START, Fault, Operator

# The most that `appendfsync everysec` loses in a power cut.
UNSYNCED_S_MAX = 2
# docs/reference/guarantees.md promises an alert within down-after plus this time.
ALERT_DELAY_S = 10


def alert_due_s(context: Context) -> float:
    return context.site.model.down_after_ms / 1000 + ALERT_DELAY_S


def read_forecast(context: Context, lost: list[Host]) -> Json:
    options = " ".join(f"--lose {host.address}" for host in lost)
    result = context.any_host().attempt(f"vedette explain --json {options}")
    (forecast,) = json.loads(result.stdout)["groups"]
    print(f"forecast for {options}: {forecast}")
    assert len(lost) > 1 or result.returncode == 0, f"a healthy fleet would not survive the loss of one host: {forecast}"
    return dict(forecast) | {"survives": result.returncode == 0}


def expect(context: Context, forecast: Json, paging: Paging) -> None:
    at_risk = AtRisk.CONFIRMED if forecast["at_risk"] == "all" else AtRisk(forecast["at_risk"])
    # The archivers resume from the backlog of a server that has kept running. Stock servers promise less.
    if not forecast["survives"] or context.installation.is_stock:
        context.site.gaps.allow_from_now()
    is_hidden = context.installation.is_synchronous and forecast["survives"]
    context.expected = Expected(paging, at_risk, may_close_connections=not is_hidden and forecast["outcome"] not in ("no-effect", "pause"))


def suffer(context: Context, lost: list[Host], inject: Callable[[], object], refusals: tuple[str, ...] = ()) -> None:
    """Causes a fault that makes the servers of these hosts useless, and checks the forecast and the page.

    A stock master on one of them answers writes with `refusals` until it is replaced.
    """
    site, forecast = context.site, read_forecast(context, lost)
    master, witness = site.master(), site.others(*lost)[0]
    expect(context, forecast, Paging.ALWAYS)
    if context.installation.is_stock and master in lost:
        context.expected.refusals = refusals
    inject()
    context.expected.fault_at = time.monotonic()
    wait_until("the incident pages", context.pager.has_paged_for_problem, DEADLINE_S)
    context.pager.time_first_page(context.expected.fault_at, alert_due_s(context))
    # The forecast of an outage names the worst outcome, so a fleet may do better.
    if forecast["survives"]:
        if forecast["outcome"] == "failover":
            wait_until("another master takes over, as forecast", lambda: site.master(witness) is not master, interval=POLL_S)
        context.client.wait_for_writes(SENTINELS)
        assert forecast["outcome"] == "failover" or site.master(witness) is master, f"the master was replaced, despite {forecast}"


def recover(context: Context, faults: list[Fault]) -> None:
    unaffected = context.site.others(*(host for fault in faults for host in fault.hosts))
    Operator(context, faults, context.chance.choice(unaffected)).follow()


def stop_server(context: Context, host: Host) -> Fault:
    """A server is killed, and stays down."""
    unit = context.installation.server_unit
    suffer(context, [host], lambda: host.run(f"systemctl kill --signal KILL {unit}; systemctl stop {unit}"))
    return Fault([host], START, lambda: host.run(f"systemctl start {unit}"))


def crash(context: Context, role: str) -> None:
    recover(context, [stop_server(context, context.choose(role))])


def kill(context: Context, daemon: str) -> None:
    """A daemon is killed, and systemd starts it again."""
    if daemon in ("master", "replica"):
        host, unit = context.choose(daemon), context.installation.server_unit
        expect(context, read_forecast(context, [host]), Paging.MAYBE)
    else:
        host, unit = (context.choose("leader"), "'vedette-sentinel@*'") if daemon == "leader" else (context.any_host(), f"'vedette-{daemon}@*'")
        context.expected.paging = Paging.MAYBE
    pid = f"systemctl show -P MainPID {unit}"
    old = host.run(f"{pid}; systemctl kill --signal KILL {unit}")
    wait_until("systemd restarts it", lambda: host.attempt(f"systemctl -q is-active {unit}; {pid}").stdout not in ("", old), interval=POLL_S)
    context.client.wait_for_writes()
    recover(context, [])


def cut_power(context: Context, role: str) -> None:
    if role == "two":
        lost = context.chance.sample(context.site.hosts, 2)
    else:
        lost = [context.choose(role)]
    suffer(context, lost, lambda: machine.cut_power(lost))
    recover(context, [Fault([host], START, partial(context.installation.power_on, host)) for host in lost])


def cut_all_power(context: Context) -> None:
    """No sentinel is left to page or to print a remedy, so the power returns by itself."""
    hosts = context.site.hosts
    # The last step's writes are in the model, so they must be on disk. The client goes on writing.
    time.sleep(UNSYNCED_S_MAX)
    expect(context, read_forecast(context, hosts), Paging.MAYBE)
    machine.cut_power(hosts)
    context.expected.fault_at = time.monotonic()
    for host in context.chance.sample(hosts, len(hosts)):
        context.installation.power_on(host)
    recover(context, [])


def partition(context: Context, role: str) -> None:
    """A host is cut off from everything."""
    host = context.choose(role)
    suffer(context, [host], host.disconnect)
    recover(context, [Fault([host], REPAIR_NETWORK, host.reconnect)])


def split(context: Context, role: str) -> None:
    """A host is cut off from the other hosts, but not from the applications."""
    host = context.choose(role)
    suffer(context, [host], lambda: machine.block(host, context.site.others(host)))
    recover(context, [Fault([host], REPAIR_NETWORK, lambda: machine.unblock(host))])


def fill_disk(context: Context, role: str) -> None:
    host = context.choose(role)
    suffer(context, [host], lambda: machine.fill_disk(host), ("MISCONF",))
    recover(context, [Fault([host], REPAIR_DISK, lambda: machine.free_disk(host))])
