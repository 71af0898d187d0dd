"""The rolling upgrade of docs/upgrade.md."""

from tests.lab.hosts import blocks
from tests.lab.install.steps import restart_at_once
from tests.lab.soak.context import Context
from tests.lab.soak.deployment import find_block
from tests.lab.soak.maintenance import allow_switchover


def upgrade(context: Context) -> None:
    site = context.site
    hold, install, restart, check, confirm = blocks("docs/upgrade.md", "Rolling upgrade")
    check_files = install.splitlines()[1]
    if context.installation.is_stock:
        check_files = check_files.replace("/etc/vedette/*.conf ", "")
    context.any_host().run(hold)
    for host in site.hosts:
        host.install_binary()
        host.run(check_files)
        host.run("cp /mnt/checkout/systemd/*.service /usr/lib/systemd/system; systemctl daemon-reload")
    allow_switchover(context)
    restart_at_once(site.hosts, restart)
    site.wait_until_healthy()
    context.application.restart_proxy(str(site.fleet.shared / "vedette"))
    context.any_host().run(check + confirm)
    context.is_upgraded = True
    context.any_host().run(find_block("docs/failover.md", "Detecting a failure", "host-timeout-milliseconds 1000"))
    site.model.group_settings["host-timeout-milliseconds"] = "1000"
