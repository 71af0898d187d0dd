"""The procedures of docs/rotation.md."""

import re
from dataclasses import replace

from tests.lab.hosts import blocks
from tests.lab.install.rotation import PAGE
from tests.lab.soak.application import LIBRARIES
from tests.lab.soak.context import Context
from tests.lab.soak.model import REPLICATION_USER

RELOAD_CERTIFICATE = ("CONFIG", "SET", "tls-cert-file", "/etc/vedette/tls/host.crt", "tls-key-file", "/etc/vedette/tls/host.key")


def prepare(context: Context, heading: str) -> list[str]:
    """Runs the first block, which creates and copies the new secret, and returns the others."""
    first, *steps = map(context.site.adapt, blocks(PAGE, heading))
    context.site.operator.run(first)
    return steps


def rotate_data_password(context: Context) -> None:
    site, installation, users = context.site, context.installation, context.site.model.users
    add, use, finish = prepare(context, "Changing the data password")
    old, new = site.logins.data_password, site.operator.read("data.new").strip()
    installation.rotate(add, "ACL", "SETUSER", "default", f">{new}")
    if REPLICATION_USER in users:
        installation.change_user(context.chance, "SETUSER", REPLICATION_USER, f">{new}")
    installation.rotate(use, "CONFIG", "SET", "masterauth", new)
    site.logins = replace(site.logins, data_password=new)
    context.application.deploy(LIBRARIES)
    installation.rotate(finish, "CONFIG", "SET", "requirepass", new)
    if REPLICATION_USER in users:
        installation.change_user(context.chance, "SETUSER", REPLICATION_USER, f"<{old}")
        users[REPLICATION_USER] = replace(users[REPLICATION_USER], password=new)


def rotate_sentinel_password(context: Context) -> None:
    site = context.site
    add, use, finish = prepare(context, "Changing the sentinel password")
    context.installation.rotate(add)
    context.installation.rotate(use)
    site.logins = replace(site.logins, sentinel_password=site.operator.read("sentinel.new").strip())
    context.application.deploy()
    context.installation.rotate(finish)


def rotate_cluster_secret(context: Context) -> None:
    install, restart = prepare(context, "Changing the cluster secret")
    for host in context.site.hosts:
        host.run(install)
    # The test hosts run no SSH server.
    remote = re.fullmatch(r'for host in [^;]+; do ssh \$host "(.*)"; done\n', restart)
    assert remote, restart
    for host in context.site.hosts:
        host.run(remote[1])


def renew_certificates(context: Context) -> None:
    (install,) = prepare(context, "Renewing certificates")
    context.installation.rotate(install, *RELOAD_CERTIFICATE)


def replace_ca(context: Context) -> None:
    site, installation = context.site, context.installation
    site.operator.run("rm -rf vedette-fleet/ca.old")
    add, use, finish = prepare(context, "Replacing the CA")
    new = site.operator.read("vedette-fleet/ca/ca.crt")
    installation.rotate(add, *RELOAD_CERTIFICATE)
    site.logins = replace(site.logins, ca=site.logins.ca + new)
    context.application.deploy()
    installation.rotate(use, *RELOAD_CERTIFICATE)
    installation.rotate(finish, *RELOAD_CERTIFICATE)
    site.logins = replace(site.logins, ca=new)
    context.application.deploy()
