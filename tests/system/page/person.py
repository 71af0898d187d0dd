"""What a person does on the status page: looks, sees a failover, logs in and makes one.

person.py URL PORT-OF-THE-MASTER USER SECRET

With VEDETTE_PICTURES=DIRECTORY in the environment it leaves pictures there for a person to look at.

Says on stdout what is to happen to the fleet; ends with "done", or with a sentence and status 1.
"""

import sys

from browser import Browser
from checks import fail_if, look_at_it, picture, tell

URL, MASTER, USER, SECRET = sys.argv[1:5]


def master_is(port):
    return f"""document.querySelector(".group .node.master .address")?.textContent.endsWith(":{port}")"""


with Browser() as browser:
    browser.size(1280, 900)
    browser.open(URL)
    browser.until("document.body.classList.contains('is-live')")
    browser.until(master_is(MASTER))
    browser.until("document.querySelectorAll('.node').length === 3")
    browser.until("document.querySelectorAll('.node.replica.ok').length === 2")
    browser.until("[...document.querySelectorAll('.version')].filter((v) => /^vedette [0-9]/.test(v.innerText)).length === 6")
    fail_if(browser.run("document.querySelector('.story') !== null"), "a failover before there was one")
    browser.run("document.querySelector('.node details').open = true")
    look_at_it(browser, "before")

    tell("kill the master")
    browser.until("document.querySelector('.story .pill.ok')?.textContent === 'done'")
    browser.until(f"!({master_is(MASTER)})")
    browser.run("document.querySelector('.story details').open = true")
    steps = browser.run("document.querySelector('.steplist').innerText")
    for word in ("last answer", "suspected", "quorum", "began", "frozen", "chosen", "published", "in sync"):
        fail_if(word not in steps, f"'{word}' is missing in the steps of the failover:\n{steps}")
    loss = browser.run("document.querySelector('.lost').textContent")
    fail_if("nothing that WAIT confirmed" not in loss, loss)
    phases = browser.run("document.querySelectorAll('.story .bar rect').length")
    fail_if(phases != 4, f"{phases} phases are drawn")
    # What was opened stays open while the page goes on.
    before = browser.run("document.querySelector('footer').textContent")
    browser.until(f"document.querySelector('footer').textContent !== {before!r}")
    fail_if(not browser.run("document.querySelector('.story details').open"), "the story was closed again")
    browser.until(f"document.querySelector('.problem')?.innerText.includes(':{MASTER}')")
    look_at_it(browser, "after")

    browser.size(360, 780, mobile=True)
    width = browser.run("document.documentElement.scrollWidth")
    fail_if(width > 360, f"a phone of 360 pixels would have to scroll sideways: {width}")
    small = browser.run("[...document.querySelectorAll('.actions button')].filter((b) => b.offsetHeight < 36).length")
    fail_if(small, "buttons too small for a thumb")
    look_at_it(browser, "phone")
    browser.size(1280, 900)
    fail_if(browser.complaints, f"the console complains: {browser.complaints}")

    # The other replica that lives is asked for by name.
    target = browser.run(
        "[...document.querySelectorAll('.group .node.replica')].find((n) => n.querySelector('.state').textContent === 'up')"
        ".querySelector('.address').textContent"
    )
    browser.until("document.querySelector(\"button[data-act='switchover']\") !== null")
    browser.run("document.querySelector(\"button[data-act='switchover']\").click()")
    browser.until("document.getElementById('act').open && !document.getElementById('act-go').disabled")
    browser.run(f"document.getElementById('act-to').value = {target!r}")
    fail_if(browser.run("document.getElementById('act-to').value") != target, f"{target} is not offered")
    log_in = "document.getElementById('act-user').value = {!r}; document.getElementById('act-secret').value = {!r}; document.getElementById('act-go').click()"
    browser.run(log_in.format(USER, "a guess"))
    browser.until("document.getElementById('act-said').textContent.endsWith('secret is wrong.')")
    picture(browser, "dialog", whole=False)
    port = target.rsplit(":", 1)[1]
    fail_if(browser.run(master_is(port)), "somebody without the secret moved the master")
    browser.run(log_in.format(USER, SECRET))
    browser.until("!document.getElementById('act').open")
    browser.until(f"document.getElementById('said').textContent.includes('to {target} in')")
    browser.until(master_is(port))
    browser.until("document.querySelectorAll('.story').length === 2")
    tell(f"moved to {port}")
    complaints = [text for text in browser.complaints if "401" not in text]
    fail_if(complaints, f"the console complains: {complaints}")
    picture(browser, "moved")
    tell("done")
