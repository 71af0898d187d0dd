"""Backups, restores, verifications and drills."""

import contextlib
import copy
import re
import time
from collections.abc import Iterator

from tests.lab.hosts import blocks, wait_until
from tests.lab.soak.checks import IN_FORCE_WITHIN_S, judge_period
from tests.lab.soak.context import Context, Paging
from tests.lab.soak.deployment import DEADLINE_S, POLL_S, find_block, replaced
from tests.lab.soak.model import GROUP, REPLICATION_USER, Contents

PAGE, ARCHIVE_PAGE = "docs/backup.md", "docs/archive.md"
POSITION = re.compile(r"before-flush-[\d-]+")
# The exit status of `vedette verify` when it has found no difference, but could not compare every key.
INCOMPLETE = 3


def back_up(context: Context) -> None:
    judge_period(context)
    context.site.model.backup = context.site.model.contents()
    host = context.any_host()
    # The command replaces no file.
    host.run("rm -f /var/backups/vedette/first.rdb", quiet=True)
    began_ms = time.time() * 1000
    host.recipe(PAGE, "Taking a backup")

    def is_reported() -> bool:
        return any(it["name"] == GROUP and it["at_ms"] >= began_ms for it in context.site.status().get("backups", []))

    if context.is_upgraded:
        wait_until("the status has the backup", is_reported, IN_FORCE_WITHIN_S, POLL_S)


def last_backup(context: Context) -> Contents:
    assert context.site.model.backup
    return copy.deepcopy(context.site.model.backup)


@contextlib.contextmanager
def replacing_data(context: Context) -> Iterator[None]:
    """The client's writes during a whole restore are deleted or kept, depending on their moment, so they are not judged."""
    site = context.site
    if context.installation.is_stock:
        context.application.stop_workers()
    judge_period(context)
    yield
    context.client.next_period()
    # The source also has the list that was being written when it was taken, and lists that were about to be deleted.
    held = site.call(site.master(), "KEYS", "list:*")
    if unjudged := set(held) - set(site.model.lists) - {context.client.period.key}:
        assert len(unjudged) <= 2, f"the restore has kept {unjudged}"
        site.write("DEL", *unjudged)
    context.application.start_workers()


def restore(context: Context, what: str) -> None:
    """`what` is `data`, or `all` for the users and settings too."""
    model, backup = context.site.model, last_backup(context)
    plan, command = blocks(PAGE, "Restoring")
    options = " --restore-users --restore-settings" if what == "all" else ""
    with replacing_data(context):
        context.any_host().run(f"{plan.strip()}{options}\n{command.strip()}{options} --yes")
        model.lists = backup.lists
    if what == "all":
        model.users |= backup.users
        model.settings |= backup.settings


def has_current_replication_user(context: Context) -> bool:
    """An old password of that user would stop replication, so a restore of users must not bring it back."""
    saved = last_backup(context).users.get(REPLICATION_USER)
    return saved in (None, context.site.model.users.get(REPLICATION_USER))


def restore_key(context: Context) -> None:
    site, saved = context.site, last_backup(context).lists
    key = context.chance.choice(list(saved))
    site.write("DEL", key)
    context.any_host().run(replaced(blocks(PAGE, "Restoring single keys")[0], "'customer:*'", f"{key} --yes"))
    site.model.lists[key] = saved[key]


def undo_flushall(context: Context) -> None:
    host = context.any_host()
    load, find, plan, command = blocks(ARCHIVE_PAGE, "Undo a FLUSHALL")

    def positions() -> set[str]:
        return set(POSITION.findall(host.run(load + find, quiet=True)))

    earlier = positions()
    with replacing_data(context):
        context.site.write("FLUSHALL")
        position = min(wait_until("the archive lists the flush", lambda: positions() - earlier, interval=POLL_S))
        host.run(load + POSITION.sub(position, plan + command))


def verify_replicas(context: Context) -> None:
    """On stock servers, only a short pause can compare the client's list, and a busy machine may miss that pause."""
    host, is_stock = context.any_host(), context.installation.is_stock

    def attempt() -> bool:
        result = host.attempt(f"vedette verify {GROUP}" + " --pause-writes" * is_stock)
        print(f"{host.name}$ vedette verify\n{result.stdout}{result.stderr}", end="")
        assert result.returncode == 0 or (is_stock and result.returncode == INCOMPLETE), f"the verification failed: {result.stdout}"
        return bool(result.returncode == 0)

    wait_until("the replicas are identical", attempt, DEADLINE_S, POLL_S)


def verify_archive(context: Context, command: str) -> None:
    context.any_host().run(find_block(ARCHIVE_PAGE, "Undo a FLUSHALL", "set -a") + f'vedette archive {command} "$ARCHIVE_URL"')


def drill(context: Context, scenario: str) -> None:
    command = blocks("docs/drills.md", "Live drills", "text")[0].splitlines()[0].removeprefix("$ ")
    if scenario != "planned":
        context.expected.paging = Paging.MAYBE
    context.expected.may_close_connections = context.installation.is_stock
    # The steps follow each other faster than the default cool-down allows.
    context.any_host().run(f"{replaced(command, 'planned', scenario)} --cool-down 0")
