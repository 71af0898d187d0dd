"""The page's actions and updates when something goes wrong.

actions.py CASE URL USER SECRET PID-OF-THE-SENTINEL PORT=PID,...

A case is a function of this file. It stops and continues the page's sentinel and the servers itself.
"""

import contextlib
import json
import os
import signal
import socket
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

from browser import PATIENCE_S, Browser
from checks import look_at_it, picture, tell
from relay import Relay

CASE, URL, USER, SECRET, SENTINEL, SERVERS = sys.argv[1:7]
PIDS = {f"127.0.0.1:{port}": int(pid) for port, pid in (server.split("=") for server in SERVERS.split(","))}
IS_LIVE = "document.body.classList.contains('is-live')"
IS_HEALTHY = "document.querySelector('h1')?.textContent === 'The fleet is healthy'"
# Collects every sign of a problem that the page shows from now on.
WATCH_ALARMS = """window.alarms = new Set();
new MutationObserver(() => {
  const signs = ".verdict.bad, .verdict.warn, .problem .bad, .problem .warn, .grouphead .bad, .node.bad, .node.warn, .zone .bad";
  for (const sign of document.querySelectorAll(signs)) alarms.add((sign.closest(".problem") ?? sign).textContent);
  if (document.body.innerText.includes("Survives no further loss")) alarms.add("the forecast");
  if (document.title !== "Vedette") alarms.add(document.title);
}).observe(document, { subtree: true, childList: true, characterData: true, attributes: true })"""


def api(path: str, method: str = "GET") -> Any:
    request = urllib.request.Request(f"{URL}api/v1/{path}", method=method, headers={"Authorization": f"Bearer {SECRET}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


def group() -> Any:
    return api("status")["groups"][0]


def wait(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"never true: {what}"
        time.sleep(0.05)


@contextlib.contextmanager
def stopped(*pids: int) -> Iterator[None]:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def element(name: str) -> str:
    return f"document.getElementById('{name}')"


def load(browser: Browser, url: str = URL) -> None:
    browser.size(1100, 800)
    browser.open(url)
    browser.until(f"{IS_LIVE} && {IS_HEALTHY}")


def ask(browser: Browser, action: str, fields: dict[str, str] | None = None) -> str:
    """Opens the dialog of an action, fills it in, and returns its text."""
    button = f"document.querySelector('.is-live [data-act={action}]')"
    browser.until(f"{button} && !{button}.click()")
    browser.until(f"!{element('act-go')}.disabled")
    for name, value in {"user": USER, "secret": SECRET, **(fields or {})}.items():
        browser.run(f"{element('act-' + name)}.value = {value!r}")
    return str(browser.run(f"{element('act')}.innerText"))


def click(browser: Browser, name: str) -> None:
    browser.run(f"{element(name)}.click()")


def confirm(browser: Browser) -> str:
    """Returns the outcome, or the error that the dialog shows."""
    click(browser, "act-go")
    dialog, error, outcome = element("act"), element("act-said"), element("said")
    return str(browser.until(f"{dialog}.open ? !{element('act-go')}.disabled && {error}.innerText : {outcome}.innerText"))


def expect(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"'{part}' is missing in: {text}"


def actions_show_their_outcome(browser: Browser) -> None:
    load(browser)
    before = group()
    replica, other = (replica["address"] for replica in before["replicas"])
    ask(browser, "switchover", {"to": replica})
    with stopped(PIDS[replica]):
        expect(confirm(browser), "the failover was aborted: ", "the master did not change")
        picture(browser, "aborted", whole=False)
        with stopped(PIDS[other]):
            wait("both replicas are down", lambda: all(replica["sdown"] for replica in group()["replicas"]))
            click(browser, "act-cancel")
            ask(browser, "switchover")
            refusal = confirm(browser)
            assert refusal.startswith("No suitable replica"), refusal
    click(browser, "act-cancel")
    browser.until(IS_HEALTHY)
    ask(browser, "switchover", {"to": replica})
    expect(confirm(browser), f"switched over from {before['master']['address']} to {replica}", "data loss: none")
    picture(browser, "outcome", whole=False)
    ask(browser, "pause")
    expect(confirm(browser), "mymaster is in maintenance until 2")
    ask(browser, "resume")
    expect(confirm(browser), "mymaster: maintenance is over, automatic failovers are enabled again")
    # Their buttons appear only after many failovers.
    for action, parent in (("acknowledge", ".group .actions"), ("acknowledge-fleet", "body")):
        browser.run(f"""document.querySelector("{parent}").insertAdjacentHTML("beforeend", '<button data-act="{action}"></button>');
        document.querySelector('[data-act="{action}"]').click()""")
        browser.until(f"!{element('act-go')}.disabled")
        expect(confirm(browser), "acknowledged, automatic failovers are enabled again")


def planned_switchover_shows_no_alarm(browser: Browser) -> None:
    load(browser)
    usual = {problem["key"] for problem in api("status")["problems"]}
    browser.run(WATCH_ALARMS)
    for _ in range(3):
        old = group()["master"]["address"]
        ask(browser, "switchover")
        click(browser, "act-go")

        # The page shows only some of the snapshots.
        def has_settled(old: str = old) -> bool:
            status = api("status")
            new = [problem for problem in status["problems"] if problem["key"] not in usual]
            assert all(problem["kind"] == "switching-over" for problem in new), new
            return not new and status["groups"][0]["master"]["address"] != old

        wait("the master has moved", has_settled)
        browser.until(f"!{element('act')}.open && {IS_HEALTHY}")
    alarms = browser.run("[...alarms]")
    assert not alarms, alarms


def write_large_keys(address: str) -> None:
    host, port = address.split(":")
    with socket.create_connection((host, int(port))) as server, server.makefile("rb") as replies:
        for number in range(30):
            server.sendall(b"*3\r\n$3\r\nSET\r\n$2\r\n%02d\r\n$1000000\r\n%s\r\n" % (number, b"x" * 1000000))
            assert replies.readline() == b"+OK\r\n"


def dialog_states_the_risk_of_a_lost_master(browser: Browser) -> None:
    load(browser)
    api("groups/mymaster/pause", "POST")
    browser.until("document.querySelector('[data-act=resume]') !== null")
    master = group()["master"]["address"]
    ask(browser, "switchover")
    with contextlib.ExitStack() as until_the_end:
        with stopped(*(pid for address, pid in PIDS.items() if address != master)):
            write_large_keys(master)
            wait("the sentinel has seen the writes", lambda: group()["master"]["offset"] > 30_000_000)
            until_the_end.enter_context(stopped(PIDS[master]))
        wait("the master is down", lambda: group()["master"]["odown"])
        # The open dialog promises a handover.
        expect(confirm(browser), "has changed, so nothing was done")
        assert api("incidents") == []
        click(browser, "act-cancel")
        text = ask(browser, "switchover")
        expect(text, f"The master {master} is down", "Expected loss: about ", " MiB")
        assert "No acknowledged write is lost" not in text, text
        browser.size(390, 844, mobile=True)
        picture(browser, "risk", whole=False)
        # The expected loss can change while the replicas return, and that needs a new confirmation.
        for _ in range(5):
            outcome = confirm(browser)
            if api("incidents") or not outcome.startswith(("The situation has changed", "leadership changed")):
                break
        if not outcome.startswith("leadership changed"):
            expect(outcome, "took over", "data loss: at least", " MiB of writes")
        browser.until("document.querySelector('.story .lost')?.textContent.includes(' MiB')")
        picture(browser, "loss", whole=False)


def stale_confirmation_is_refused(browser: Browser) -> None:
    load(browser)
    ask(browser, "pause", {"for": "900"})
    api("groups/mymaster/pause?seconds=14400&reason=new+disk", "POST")
    wait("the maintenance has begun", lambda: group()["policy"]["paused"])
    expect(confirm(browser), "has changed, so nothing was done")
    expect(browser.run(f"{element('act')}.innerText"), "This replaces the maintenance", "by ops: new disk")
    picture(browser, "stale", whole=False)
    assert group()["policy"]["paused"]["reason"] == "new disk"
    expect(confirm(browser), "mymaster is in maintenance until")
    assert group()["policy"]["paused"]["reason"] == ""

    # A request that a network or a stopped sentinel has delayed.
    ask(browser, "resume")
    browser.run("""const undelayed = fetch;
    window.fetch = async (url, options) => {
      if (options.method === "POST") await new Promise((resolve) => setTimeout(resolve, 6000));
      return undelayed(url, options);
    }""")
    expect(confirm(browser), "too late, so nothing was changed")
    assert group()["policy"]["paused"]


def cancel_cancels(browser: Browser) -> None:
    load(browser)
    ask(browser, "switchover")
    with stopped(int(SENTINEL)):
        click(browser, "act-go")
        assert browser.run(f"{element('act-cancel')}.textContent") == "Cancel"
        click(browser, "act-cancel")
        browser.until(f"!{element('lost')}.hidden")
    browser.until(f"{IS_LIVE} && {IS_HEALTHY}")
    # This is committed after the cancelled request would have been.
    ask(browser, "pause")
    outcome = confirm(browser)
    assert api("incidents") == [], "the cancelled switchover ran"
    expect(outcome, "in maintenance")

    ask(browser, "resume")
    with stopped(int(SENTINEL)):
        expect(confirm(browser), "No answer from this sentinel. Nothing was done.")


def many_tabs_do_not_block_an_action(browser: Browser) -> None:
    load(browser)
    # A browser opens six connections to one address.
    for _ in range(5):
        browser.new_tab()
        load(browser)
    ask(browser, "pause")
    expect(confirm(browser), "mymaster is in maintenance")


def behind_relay(browser: Browser) -> Relay:
    relay = Relay(urllib.parse.urlsplit(URL).port or 80)
    load(browser, relay.url)
    return relay


def page_recovers_from_an_error_page(browser: Browser) -> None:
    relay = behind_relay(browser)
    relay.is_failing = True
    wait("the page has tried again", lambda: relay.errors >= 2)
    browser.until(f"{element('lost')}?.innerText.includes('HTTP status 502')")
    assert not browser.run(IS_HEALTHY)
    look_at_it(browser, "outdated")
    relay.is_failing = False
    browser.until(f"{IS_LIVE} && {IS_HEALTHY} && {element('lost')}.hidden")


def page_recovers_from_dropped_connections(browser: Browser) -> None:
    relay = behind_relay(browser)
    relay.generation += 1
    api("groups/mymaster/pause?reason=after+the+drop", "POST")
    browser.until(f"{IS_LIVE} && document.body.innerText.includes('after the drop')")


with Browser() as chromium:
    globals()[CASE](chromium)
    exceptions = [text for text in chromium.complaints if "Failed to load resource" not in text]
    assert not exceptions, exceptions
    tell("done")
