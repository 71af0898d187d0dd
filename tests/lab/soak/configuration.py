"""Changes of users and settings, from docs/users.md and docs/settings.md."""

from dataclasses import replace

from tests.lab.hosts import blocks, wait_until
from tests.lab.soak.checks import IN_FORCE_WITHIN_S
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import POLL_S, replaced
from tests.lab.soak.model import GROUP, REPLICATION_USER, SETTINGS, User

PAGE = "docs/settings.md"
NAMES = ("shop", "billing", "reports", "search")


def application_users(context: Context) -> list[str]:
    return [name for name in context.site.model.users if name in NAMES]


def set_user(context: Context) -> None:
    """Creates a user, or replaces its password and its keys."""
    name, chance = context.chance.choice(NAMES), context.chance
    user = User(chance.randbytes(12).hex(), f"~{name}:{chance.randrange(100)}:*")
    command = replaced(blocks("docs/users.md", "Shared users", "")[0], "shop on >SECRET ~shop:*", f"{name} reset on >{user.password} {user.keys}")
    context.installation.change_user(chance, *command.split()[1:])
    context.site.model.users[name] = user
    if context.is_upgraded and not context.installation.is_stock:
        check_audit(context, f"ACL SETUSER {name} reset on (redacted) {user.keys}", user.password)


def check_audit(context: Context, command: str, secret: str) -> None:
    search = blocks("docs/users.md", "Who changed what", "text")[0].splitlines()[0].removeprefix("$ ")

    def lines() -> str:
        return "".join(host.attempt(search).stdout for host in context.site.hosts)

    wait_until("the change is logged", lambda: f"command={command}" in lines(), IN_FORCE_WITHIN_S, POLL_S)
    assert secret not in lines(), "a password is in the log"


def disable_user(context: Context) -> None:
    users, name = context.site.model.users, context.chance.choice(application_users(context))
    context.installation.change_user(context.chance, "SETUSER", name, "off")
    users[name] = replace(users[name], is_enabled=False, is_shared=True)


def delete_user(context: Context) -> None:
    name = context.chance.choice(application_users(context))
    context.installation.change_user(context.chance, "DELUSER", name)
    del context.site.model.users[name]


def add_replication_user(context: Context) -> None:
    """It has the data password, and the rules of docs/reference/permissions.md."""
    site = context.site
    user = User(site.logins.data_password, "")
    context.installation.change_user(context.chance, "SETUSER", REPLICATION_USER, "on", f">{user.password}", "+ping", "+replconf", "+psync")
    site.model.users[REPLICATION_USER] = user
    for host in site.hosts:
        context.installation.use_replication_user(host)


def set_setting(context: Context) -> None:
    settings, name = context.site.model.settings, context.chance.choice(list(SETTINGS))
    value = context.chance.choice([value for value in SETTINGS[name] if value != settings.get(name)])
    context.any_host().run(replaced(blocks(PAGE, "Change a data setting")[0], "maxmemory 1gb", f"{name} {value}"))
    settings[name] = value


def unset_setting(context: Context) -> None:
    settings = context.site.model.settings
    name = context.chance.choice(list(settings))
    context.any_host().run(f"sudo vedette config unset {GROUP} {name}")
    del settings[name]


def change_down_after(context: Context) -> None:
    model = context.site.model
    model.down_after_ms = 2500 if model.down_after_ms == 2000 else 2000
    edit, apply = blocks(PAGE, "Change a setting")
    for host in context.site.hosts:
        host.run(replaced(edit, "3000", str(model.down_after_ms)))
    context.any_host().run(apply)


def wait_for_notice(context: Context, kind: str, is_listed: bool) -> None:
    wait_until(f"the status {'lists' if is_listed else 'drops'} {kind}", lambda: context.site.lists(kind) == is_listed, interval=POLL_S)


def preview_eviction(context: Context) -> None:
    """The checks of the model show that no key is evicted and no setting has changed."""
    output = context.any_host().run(f"sudo vedette config set {GROUP} maxmemory 100kb maxmemory-policy allkeys-lru --dry-run 2>&1")
    assert "evicts" in output, "the dry run has not warned of the eviction"


def set_group_setting(context: Context) -> None:
    """`vedette config apply` must keep the value of a key that no file names."""
    settings, name, host = context.site.model.group_settings, "parallel-syncs", context.any_host()
    settings[name] = "3" if settings.get(name) == "2" else "2"
    host.run(f"sudo vedette config set {GROUP} {name} {settings[name]}")
    # Imported files have the key.
    for each in context.site.hosts:
        each.run(f"sudo sed -i '/^ *{name}:/d' /etc/vedette/sentinel-*.yaml")
    host.run(blocks(PAGE, "Change a setting")[1])


def override_down_after(context: Context) -> None:
    """`vedette config unset` returns to the files' value, which the model has."""
    context.any_host().run(f"sudo vedette config set {GROUP} down-after-milliseconds 4s")
    wait_for_notice(context, "config-file", True)
    context.any_host().run(f"sudo vedette config unset {GROUP} down-after-milliseconds")
    wait_for_notice(context, "config-file", False)


def edit_server_files(context: Context) -> None:
    settings, name = context.site.model.file_settings, "slowlog-log-slower-than"
    settings[name] = str(int(settings.get(name, 10000)) + 1000)
    for host in context.site.hosts:
        host.run(f"echo {name} {settings[name]} >> {context.installation.server_file}")
    wait_for_notice(context, "server-file-edited", True)
    context.installation.restart_hosts()
    wait_for_notice(context, "server-file-edited", False)
