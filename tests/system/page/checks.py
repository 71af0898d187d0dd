"""Checks of contrast and accessible names that the page's tests share."""

import os
import sys

PICTURES = os.environ.get("VEDETTE_PICTURES")

# Text that is hard to read on what is really behind it, as WCAG AA counts (4.5, or 3 for large text).
FAINT = """(() => {
  const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
  const color = (text) => {
    canvas.clearRect(0, 0, 1, 1);
    canvas.fillStyle = text;
    canvas.fillRect(0, 0, 1, 1);
    const [r, g, b, a] = canvas.getImageData(0, 0, 1, 1).data;
    return [r, g, b, a / 255];
  };
  const over = (top, under) => [0, 1, 2].map((i) => top[i] * top[3] + under[i] * (1 - top[3]));
  const light = (rgb) => {
    const part = (c) => ((c /= 255) <= 0.03928 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4);
    return 0.2126 * part(rgb[0]) + 0.7152 * part(rgb[1]) + 0.0722 * part(rgb[2]);
  };
  const behind = (element) => {
    if (!element) return color(getComputedStyle(document.body).backgroundColor).slice(0, 3);
    return over(color(getComputedStyle(element).backgroundColor), behind(element.parentElement));
  };
  const bad = [];
  for (const element of document.querySelectorAll("#page *:not(svg):not(svg *)")) {
    const own = [...element.childNodes].some((node) => node.nodeType === 3 && node.data.trim());
    if (!own || !element.checkVisibility()) continue;
    const style = getComputedStyle(element);
    const ink = color(style.color);
    for (let at = element; at; at = at.parentElement) {
      const opacity = Number(getComputedStyle(at).opacity);
      // What breathes is judged at its full strength.
      if (getComputedStyle(at).animationName === "none") ink[3] *= opacity;
    }
    const ground = behind(element);
    const [one, two] = [light(over(ink, ground)), light(ground)].sort((a, b) => b - a);
    const ratio = (one + 0.05) / (two + 0.05);
    const size = parseFloat(style.fontSize);
    const large = size >= 24 || (size >= 18.66 && Number(style.fontWeight) >= 700);
    if (ratio < (large ? 3 : 4.5)) bad.push(`${element.className || element.localName} "${element.textContent.slice(0, 30)}" ${ratio.toFixed(2)}`);
  }
  return [...new Set(bad)];
})()"""

# Controls and drawings that a screen reader could not name.
NAMELESS = """[...document.querySelectorAll("button, a, input, select, svg[role=img], section[aria-labelledby]")]
  .filter((e) => e.getClientRects().length)
  .filter((e) => {
    const label = e.getAttribute("aria-labelledby");
    if (label) return label.split(" ").some((id) => !document.getElementById(id)?.textContent.trim());
    if (e.matches("input, select")) return !e.closest("label");
    return !e.textContent.trim();
  })
  .map((e) => e.outerHTML.slice(0, 120))"""


def tell(line):
    print(line, flush=True)


def fail_if(condition, sentence):
    if condition:
        sys.exit(sentence)


def picture(browser, name, whole=True):
    if PICTURES:
        browser.shot(os.path.join(PICTURES, name + ".png"), whole)


def look_at_it(browser, name):
    for scheme in ("dark", "light"):
        browser.scheme(scheme)
        faint = browser.run(FAINT)
        fail_if(faint, f"hard to read in the {scheme} scheme: {faint}")
        picture(browser, f"{name}-{scheme}")
    nameless = browser.run(NAMELESS)
    fail_if(nameless, f"without a name for those who do not see it: {nameless}")
