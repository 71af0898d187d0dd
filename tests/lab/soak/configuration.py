"""Changes of users and settings, from docs/users.md and docs/settings.md."""

from dataclasses import replace

from tests.lab.hosts import blocks
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import replaced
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


def disable_user(context: Context) -> None:
    users, name = context.site.model.users, context.chance.choice(application_users(context))
    context.installation.change_user(context.chance, "SETUSER", name, "off")
    users[name] = replace(users[name], is_enabled=False)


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
