"""Changes of hosts, from docs/hosts.md."""

from tests.lab.hosts import Host, blocks
from tests.lab.install import steps as hosts
from tests.lab.soak import incidents, machine
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import replaced

PAGE = hosts.PAGE


def move_operator_from(context: Context, host: Host) -> None:
    site = context.site
    if site.operator is host:
        site.operator = context.chance.choice(site.others(host))
        host.run(f"scp -r vedette-fleet {site.operator.address}:; rm -r vedette-fleet")


def boot(context: Context) -> Host:
    context.site.highest_number += 1
    return context.installation.boot(context.site.highest_number)


def tell_applications(context: Context) -> None:
    context.site.wait_until_healthy()
    context.application.restart_proxy()
    context.application.deploy()


def join(context: Context) -> None:
    new = boot(context)
    context.installation.join(context.site.operator.run(replaced(blocks(PAGE, "Add a host")[0], "10.0.0.4", new.address)), new)


def run_removal(context: Context, old: Host) -> str:
    """Debian's unit restarts a stock server after its SHUTDOWN. The operator stops that unit only when the command asks for it."""
    operator, lines = context.site.operator, []
    command = replaced(blocks(PAGE, "Remove a host")[0], "10.0.0.1", old.address)
    with hosts.start_on([operator], command)[operator] as removal:
        for line in removal.stdout:
            print(f"{operator.name}: {line}", end="")
            lines.append(line)
            if context.installation.is_stock and "stop and disable its service" in line:
                old.run(f"sudo systemctl disable --now {context.installation.server_unit}")
    assert removal.returncode == 0, f"exit status {removal.returncode} of {command}"
    return "".join(lines)


def leave(context: Context, old: Host) -> None:
    site = context.site
    move_operator_from(context, old)
    context.expected.may_close_connections |= context.installation.is_stock and site.master() is old
    hosts.dismiss(site.fleet, run_removal(context, old), old)
    site.fleet.discard(old)


def add_host(context: Context) -> None:
    join(context)
    tell_applications(context)


def remove_host(context: Context, role: str) -> None:
    leave(context, context.choose(role))
    tell_applications(context)


def write_replacement(context: Context, old: Host, new: Host) -> str:
    return str(context.site.operator.run(replaced(blocks(PAGE, "Replace a host")[0], "10.0.0.1 10.0.0.4", f"{old.address} {new.address}")))


def replace_host(context: Context, role: str) -> None:
    site, old = context.site, context.choose(role)
    if context.installation.is_stock:
        join(context)
        leave(context, old)
    else:
        move_operator_from(context, old)
        new = boot(context)
        hosts.dismiss(site.fleet, context.installation.join(write_replacement(context, old, new), new), old)
        site.fleet.discard(old)
    tell_applications(context)


def lose(context: Context, role: str) -> Host:
    """A host is lost for good, with its disk."""
    site, old = context.site, context.choose(role)
    move_operator_from(context, old)
    incidents.suffer(context, [old], lambda: machine.cut_power([old]))
    hosts.set_members(site.fleet, site.others(old))
    site.fleet.discard(old)
    return old


def replace_lost_host(context: Context, role: str) -> None:
    old, new = lose(context, role), boot(context)
    context.installation.join(write_replacement(context, old, new), new)
    incidents.recover(context, [])
    tell_applications(context)


def rebuild_host(context: Context, role: str) -> None:
    new = context.installation.boot(lose(context, role).number)
    context.installation.join(context.site.operator.run(replaced(blocks(PAGE, "Rebuilding a host")[0], "10.0.0.1", new.address)), new)
    incidents.recover(context, [])
