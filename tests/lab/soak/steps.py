"""The table of steps, and the order in which a seed draws them."""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.lab.soak import (
    backups,
    configuration,
    incidents,
    maintenance,
    membership,
    options,
    rotations,
    upgrade,
)
from tests.lab.soak.context import Context
from tests.lab.soak.model import REPLICATION_USER

Condition = Callable[[Context], object]


@dataclass(frozen=True)
class Step:
    action: Callable[..., None]
    arguments: tuple[str, ...]
    applies: Condition


def always(_: Context) -> bool:
    return True


def is_bundled(context: Context) -> bool:
    return not context.installation.is_stock


def has_backup(context: Context) -> bool:
    return context.site.model.backup is not None


def can_restore_all(context: Context) -> bool:
    return is_bundled(context) and has_backup(context) and backups.has_current_replication_user(context)


def rows(name: str, action: Callable[..., None], arguments: str = "", applies: Condition = always) -> dict[str, Step]:
    """One step for each of the arguments."""
    return {f"{name}:{it}": Step(action, (it,), applies) for it in arguments.split()} or {name: Step(action, (), applies)}


DRAWN = {
    **rows("switchover", maintenance.switch_over),
    **rows("reboot", maintenance.reboot, "master replica leader"),
    **rows("reboot-all", maintenance.reboot_all),
    **rows("restart-all", maintenance.restart_all),
    **rows("restart-degraded", maintenance.restart_degraded),
    **rows("stay-down", maintenance.stay_down, "expired forced"),
    **rows("crash", incidents.crash, "master replica"),
    **rows("kill", incidents.kill, "master replica leader archive"),
    **rows("kill", incidents.kill, "proxy", is_bundled),
    **rows("power-cut", incidents.cut_power, "master replica leader two"),
    **rows("power-cut:all", incidents.cut_all_power),
    **rows("partition", incidents.partition, "master replica"),
    **rows("split", incidents.split, "master leader"),
    **rows("full-disk", incidents.fill_disk, "master replica"),
    **rows("rotate:data-password", rotations.rotate_data_password),
    **rows("rotate:sentinel-password", rotations.rotate_sentinel_password),
    **rows("rotate:cluster-secret", rotations.rotate_cluster_secret),
    **rows("rotate:certificates", rotations.renew_certificates),
    **rows("rotate:ca", rotations.replace_ca),
    **rows("set-user", configuration.set_user),
    **rows("disable-user", configuration.disable_user, applies=configuration.application_users),
    **rows("delete-user", configuration.delete_user, applies=configuration.application_users),
    **rows("replication-user", configuration.add_replication_user, applies=lambda it: REPLICATION_USER not in it.site.model.users),
    **rows("set-setting", configuration.set_setting),
    # A stock server keeps the last value, or after a restart whichever its file has.
    **rows("unset-setting", configuration.unset_setting, applies=lambda it: is_bundled(it) and it.site.model.settings),
    **rows("down-after", configuration.change_down_after),
    **rows("override-down-after", configuration.override_down_after),
    **rows("set-group-setting", configuration.set_group_setting),
    **rows("preview-eviction", configuration.preview_eviction),
    **rows("edit-server-files", configuration.edit_server_files, applies=is_bundled),
    # The stock installation has no folder from `vedette init`.
    **rows("init:unchanged", options.repeat, applies=is_bundled),
    **rows("init:maxmemory", options.change_maxmemory, applies=is_bundled),
    **rows("init:open-lookups", options.toggle_open_lookups, applies=is_bundled),
    **rows("init:secrets", options.update_secrets, applies=is_bundled),
    **rows("add-host", membership.add_host, applies=lambda it: len(it.site.hosts) == 3),
    **rows("remove-host", membership.remove_host, "master replica", lambda it: len(it.site.hosts) == 4),
    **rows("replace-host", membership.replace_host, "master replica"),
    **rows("replace-lost-host", membership.replace_lost_host, "master"),
    **rows("rebuild-host", membership.rebuild_host, "leader"),
    **rows("backup", backups.back_up),
    **rows("restore", backups.restore, "data", has_backup),
    **rows("restore", backups.restore, "all", can_restore_all),
    **rows("restore:key", backups.restore_key, applies=has_backup),
    **rows("undo-flushall", backups.undo_flushall),
    **rows("verify:replicas", backups.verify_replicas),
    **rows("archive", backups.verify_archive, "verify drill"),
    **rows("drill", backups.drill, "planned"),
    **rows("drill", backups.drill, "kill hang", is_bundled),
}
UPGRADE = "upgrade"
STEPS = DRAWN | rows(UPGRADE, upgrade.upgrade, applies=lambda it: not it.is_upgraded)
# The previous release leaves a user, a setting and a backup for the steps after the upgrade.
OPENING = ("set-user", "set-setting", "backup", UPGRADE)
# These steps are short, and the others are tested against what they leave.
FREQUENT = ("set-user", "set-user", "set-setting", "set-setting", "backup")


def draw(context: Context, seed: int) -> Iterator[str]:
    """Goes through all steps in a random order, again and again, and leaves out those that do not apply at their turn."""
    chance = random.Random(seed)
    while True:
        names = [*DRAWN, *FREQUENT]
        chance.shuffle(names)
        yield from (name for name in names if STEPS[name].applies(context))
