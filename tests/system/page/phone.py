"""Uses the page of a cluster with 50 shards on a phone: phone.py URL.

Prints what is to happen to the cluster, and "done" at the end.
"""

import sys

from browser import Browser
from checks import look_at_it, tell

WIDTH, HEIGHT = 390, 844
HEALTHY_SHARDS = "document.querySelector('.cluster > .list > details')"
OLD_EVENTS = "document.querySelector('.events details')"


def shard(number: int) -> str:
    return f"""[...document.querySelectorAll('.group > details')]
        .find((fold) => fold.querySelector('.name').textContent === 'shard-{number}')"""


def toggle(fold: str) -> None:
    browser.run(f"{fold}.querySelector('summary').click()")


def edge(selector: str, side: str) -> float:
    box = f"document.querySelector('{selector}').getBoundingClientRect()"
    return float(browser.run(f"{box}.{side} + scrollY"))


def check_layout(name: str, screens: int) -> None:
    look_at_it(browser, name)
    width = browser.run("document.documentElement.scrollWidth")
    assert width <= WIDTH, f"{name}: {width} px wide"
    height = edge("#page", "bottom")
    assert height <= screens * HEIGHT, f"{name}: {height} px long"


def change(what: str, headline: str) -> None:
    tell(what)
    browser.until(f"document.querySelector('h1').innerText === '{headline}'")


with Browser() as browser:
    browser.size(WIDTH, HEIGHT, mobile=True)
    browser.open(sys.argv[1])
    browser.until("document.body.classList.contains('is-live')")
    browser.until(f"{HEALTHY_SHARDS}.innerText.trim() === '50 healthy shards'")
    check_layout("shards-healthy", 2)
    assert edge(".sentinels", "bottom") < edge(".events", "top")
    text = browser.run("document.querySelector('.cluster').textContent")
    for number in range(1, 51):
        assert text.count(f"10.1.{number}.2:6379") == 1, number
        line = browser.run(f"{shard(number)}.querySelector('summary').textContent")
        assert f"master 10.1.{number}.1:6379" in line and f"-{number * 16384 // 50 - 1})" in line, line
    assert "may: act" in browser.run("document.querySelector('.hint').innerText")

    change("stop 37", "1 critical problem")
    problem = browser.run("document.querySelector('.problem').innerText")
    assert "shard-37" in problem and "Remedy:" in problem, problem
    assert edge(".problem", "bottom") < HEIGHT, "the remedy needs scrolling"
    assert browser.run(f"{shard(37)}.querySelector('.node').checkVisibility()")
    check_layout("shards-one-lost", 3)

    # The reader's choices survive updates that add cards and move shards between lists.
    for fold in (shard(37), HEALTHY_SHARDS, shard(2), OLD_EVENTS):
        toggle(fold)
    change("stop 2 5 37", "3 critical problems")
    change("stop", "The fleet is healthy")
    change("stop 37", "1 critical problem")
    for fold in (HEALTHY_SHARDS, shard(2), OLD_EVENTS):
        assert browser.run(f"{fold}.open"), fold
    assert browser.run("document.querySelectorAll('.group > [open]').length") == 1
    toggle(OLD_EVENTS)
    check_layout("shards-unfolded", 8)
    browser.size(1280, 900)
    look_at_it(browser, "shards-desktop")

    browser.size(WIDTH, HEIGHT, mobile=True)
    toggle(HEALTHY_SHARDS)
    change("stop " + " ".join(map(str, range(1, 51))), "50 critical problems")
    check_layout("shards-all-lost", 6)
    assert not browser.complaints, browser.complaints
    tell("done")
