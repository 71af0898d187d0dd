"""Later runs of `vedette init` and `install`, from "Changing the options" in docs/install.md."""

import json

from tests.lab.soak.context import Context
from tests.lab.soak.deployment import refuse

CHECKSUMS = "find {} -type f | sort | xargs sha256sum"
SECRETS = CHECKSUMS.format("/etc/vedette/secrets /etc/vedette/tls /etc/credstore")
FOLDER = CHECKSUMS.format("vedette-fleet")
MAXMEMORY_MIB = (640, 768, 896)


def init(context: Context, options: str = "") -> bool:
    """Returns whether the folder has changed."""
    return bool(json.loads(context.site.operator.run(f"{context.installation.init_command()} --json {options}"))["changed"])


def install(context: Context) -> list[str]:
    """The scripts must keep the secrets and certificates, although the folders may have older ones, and restart nothing."""
    site = context.site

    def state() -> list[str]:
        return [host.run(SECRETS, quiet=True) for host in site.hosts] + site.processes()

    before = state()
    outputs = context.installation.install_folders()
    assert state() == before, f"install has changed a secret or restarted a daemon: {before}, then {state()}"
    return outputs


def repeat(context: Context) -> None:
    """The first run may bring the folder up to date with the upgrade or with the hosts."""
    init(context)
    install(context)
    assert not init(context), "a second run of init has changed the folder"
    assert all("Nothing changed on this host." in output for output in install(context)), "a second run of install has changed a host"


def change(context: Context) -> None:
    operator = context.site.operator
    before = operator.run(FOLDER, quiet=True)
    assert init(context, "--dry-run"), "the dry run has found no change"
    assert operator.run(FOLDER, quiet=True) == before, "the dry run has changed the folder"
    assert init(context), "init has not changed the folder"
    assert all("Restart needed" in output for output in install(context)), "install has not asked for a restart"
    context.installation.restart_hosts()


def change_maxmemory(context: Context) -> None:
    options = context.installation.options
    size = context.chance.choice([it for it in MAXMEMORY_MIB if f"{it}mb" != options.get("--maxmemory")])
    options["--maxmemory"] = f"{size}mb"
    change(context)
    context.site.model.file_settings["maxmemory"] = str(size << 20)


def toggle_open_lookups(context: Context) -> None:
    model, options = context.site.model, context.installation.options
    model.has_open_lookups = not model.has_open_lookups
    if model.has_open_lookups:
        options["--open-lookups"] = ""
    else:
        del options["--open-lookups"]
    change(context)


def update_secrets(context: Context) -> None:
    """Stores the passwords that are in force in the folder."""
    site = context.site
    passwords = {"data": site.logins.data_password, "sentinel": site.logins.sentinel_password}
    options = " ".join(f"--{name}-password-file /etc/vedette/secrets/{name}.pass" for name in passwords)

    def is_current() -> bool:
        files = ((f"vedette-fleet/{host.address}/secrets/{name}.pass", it) for host in site.hosts for name, it in passwords.items())
        return all(site.operator.read(path).strip() == password for path, password in files)

    if not is_current():
        refuse(site.operator, f"{context.installation.init_command()} {options}", 2, "--update-secrets")
    init(context, f"{options} --update-secrets")
    assert is_current(), "the folder still has an old password"
    install(context)
