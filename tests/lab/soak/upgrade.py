"""The rolling upgrade of docs/upgrade.md."""

from tests.lab.hosts import blocks
from tests.lab.soak.context import Context
from tests.lab.soak.membership import switch_over


def upgrade(context: Context) -> None:
    site = context.site
    install, hold, sentinel, replica, master, others, check, confirm = blocks("docs/upgrade.md", "Rolling upgrade")
    check_files = install.splitlines()[1]
    if context.installation.is_stock:
        check_files = check_files.replace("/etc/vedette/*.conf ", "")
    for host in site.hosts:
        host.install_binary()
        host.run(check_files)
        host.run("cp /mnt/checkout/systemd/*.service /usr/lib/systemd/system; systemctl daemon-reload")
    context.any_host().run(hold)
    for host in site.hosts:
        host.run(sentinel)
        site.wait_until_healthy()
    if not context.installation.is_stock:
        last = site.master()
        for host in site.others(last):
            host.run(replica)
            site.wait_until_healthy()
        failover, restart = master.split(" && ")
        switch_over(context, last, failover)
        last.run(restart)
        site.wait_until_healthy()
    for host in site.hosts:
        host.run(others)
        site.wait_until_healthy()
    context.application.restart_proxy(str(site.fleet.shared / "vedette"))
    context.any_host().run(check + confirm)
