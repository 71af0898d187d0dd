"""The checks after each step, other than those of resources.py."""

import contextlib
import hashlib
from collections.abc import Callable

from tests.lab.hosts import Host, wait_until
from tests.lab.resp import Connection, ReplyError, pairs
from tests.lab.soak import pager
from tests.lab.soak.context import Context, Paging
from tests.lab.soak.deployment import DEADLINE_S, POLL_S, TIMEOUT_S, Site, trusting
from tests.lab.soak.history import AtRisk
from tests.lab.soak.model import GROUP, SENTINEL_PORT

# The first list stays for the whole run, and so do this many of the newest.
KEPT_LISTS = 8
# A stock server gets the group's settings within seconds, and a daemon reloads its files within 2 s.
IN_FORCE_WITHIN_S = 20


def wait_for_none(what: str, find: Callable[[], list[str]], seconds: int) -> None:
    found: list[str] = []

    def is_empty() -> bool:
        found[:] = find()
        return not found

    try:
        wait_until(what, is_empty, seconds, POLL_S)
    except AssertionError as error:
        raise AssertionError(f"{error}: {found}") from None


def judge_period(context: Context) -> None:
    """Judges the client's history since the last call, and adds its list to the model."""
    site, expected = context.site, context.expected
    period = context.client.next_period()
    final = site.call(site.master(), "LRANGE", period.key, 0, -1)
    violations = period.violations(final, expected.at_risk, expected.fault_at)
    assert not violations, f"the history of {period.key} has {violations}, with {expected.at_risk.value} at risk"
    site.model.unanswered |= period.unanswered() - set(final)
    if final:
        site.model.lists[period.key] = final


def delete_old_data(context: Context) -> None:
    lists = context.site.model.lists
    if old := list(lists)[1:-KEPT_LISTS]:
        context.site.write("DEL", *old)
    for key in old:
        del lists[key]
    context.application.delete_results()


def hashes(password: str) -> list[str]:
    return [hashlib.sha256(password.encode()).hexdigest()]


def server_differences(site: Site, server: Connection, open_key: str) -> list[str]:
    model = site.model
    compared = [
        ("lists", set(server.call("KEYS", "list:*")) - {open_key}, set(model.lists)),
        ("users", set(server.call("ACL", "USERS")), model.file_users | set(model.users)),
        ("passwords of default", pairs(server.call("ACL", "GETUSER", "default"))["passwords"], hashes(site.logins.data_password)),
    ]
    for key, items in model.lists.items():
        held = server.call("LRANGE", key, 0, -1)
        later = held[len(items) :]
        compared.append((f"whether {key} starts as it was judged", held[: len(items)] == items, True))
        compared.append((f"later items of {key}", sorted(later), sorted(model.unanswered.intersection(later))))
    for name, value in (model.file_settings | model.settings).items():
        compared.append((name, server.call("CONFIG", "GET", name)[1], value))
    for name, user in model.users.items():
        seen = pairs(server.call("ACL", "GETUSER", name))
        rules = (seen.get("passwords"), seen.get("keys"), "on" in seen.get("flags", ()))
        compared.append((f"user {name}", rules, (hashes(user.password), user.keys, user.is_enabled)))
    found = [f"{what}: {seen} instead of {wanted}" for what, seen, wanted in compared if seen != wanted]
    # Failed logins are throttled, so the hashes show what is refused, and only the right passwords are tried.
    for name, user in model.users.items():
        if user.is_enabled and not found:
            server.call("AUTH", name, user.password)
    return found


def answers_lookup_without_login(site: Site, host: Host) -> bool:
    with contextlib.closing(Connection((host.address, SENTINEL_PORT), TIMEOUT_S, None, trusting(site.logins.ca))) as sentinel:
        try:
            return bool(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP))
        except ReplyError as error:
            if not str(error).startswith("NOAUTH"):
                raise
            return False


def host_differences(context: Context, host: Host) -> list[str]:
    site = context.site
    try:
        with contextlib.closing(site.connect(host.address, site.server_port)) as server:
            found = server_differences(site, server, context.client.period.key)
        if pairs(site.call(host, "ACL", "GETUSER", "default", port=SENTINEL_PORT))["passwords"] != hashes(site.logins.sentinel_password):
            found.append("the sentinel has other passwords")
        if answers_lookup_without_login(site, host) != site.model.has_open_lookups:
            found.append(f"lookups {'need a' if site.model.has_open_lookups else 'need no'} login")
    except (OSError, ReplyError) as error:
        found = [repr(error)]
    status = site.status(host)
    (group,) = status["groups"]
    members = {it["address"] for it in (group["master"], *group["replicas"], *status["peers"])} | {f"{host.address}:{SENTINEL_PORT}"}
    if members != {f"{it.address}:{port}" for it in site.hosts for port in (site.server_port, SENTINEL_PORT)}:
        found.append(f"the sentinel has the members {sorted(members)}")
    if group["down_after_ms"] != site.model.down_after_ms:
        found.append(f"down-after is {group['down_after_ms']}")
    for name, value in site.model.group_settings.items():
        if (seen := host.attempt(f"vedette config get {GROUP} {name}").stdout.strip()) != value:
            found.append(f"{name}: {seen} instead of {value}")
    return [f"{host.address}: {text}" for text in found]


def check_state(context: Context) -> None:
    """Exactly the model's data, logins and settings are on every host."""

    def differences() -> list[str]:
        return [text for host in context.site.hosts for text in host_differences(context, host)]

    wait_for_none("the model is in force", differences, IN_FORCE_WITHIN_S)


def check_pages(context: Context) -> list[str]:
    """Returns the kinds of alert that have paged."""

    def unfinished() -> list[str]:
        pending = [f"{it['pending']} events are undelivered" for it in context.site.status(context.site.leader())["webhooks"] if it["pending"]]
        return pending + context.pager.unfinished()

    wait_for_none("every alert is delivered and resolved", unfinished, DEADLINE_S)
    pages, paging = context.pager.take_pages(), context.expected.paging
    assert paging is not Paging.NEVER or not pages, f"planned work paged: {[pager.describe(page) for page in pages]}"
    assert paging is not Paging.ALWAYS or pages, "the incident paged nobody"
    kinds = sorted({page["labels"].get("kind", page["labels"]["alertname"].removeprefix("Vedette")) for page in pages})
    assert "DataLossRisk" not in kinds or context.expected.at_risk is AtRisk.CONFIRMED, "the forecast named no risk for confirmed writes"
    return kinds


def check_step(context: Context) -> list[str]:
    """Returns the kinds of alert that have paged."""
    context.site.wait_until_healthy()
    context.client.wait_for_writes()
    failures = context.application.failures(context.expected.may_close_connections, context.expected.refusals)
    assert not failures, f"workers have failed: {failures}"
    assert not context.client.refused_logins, f"the client's logins were refused: {context.client.refused_logins[:5]}"
    judge_period(context)
    check_state(context)
    delete_old_data(context)
    return check_pages(context)
