"use strict";
// Applies the element tree of each `content` event to the page.
(() => {
  const SVG = "http://www.w3.org/2000/svg";
  const inSvg = new Set(["svg", "g", "path", "rect", "circle", "text", "title", "desc"]);

  const make = (node) => {
    if (typeof node === "string") return document.createTextNode(node);
    const [tag, attributes, ...children] = node;
    const element = inSvg.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
    for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
    for (const child of children) element.append(make(child));
    return element;
  };

  // Touches only what changed, so that selections, scrolling and animations go on.
  const patch = (have, want) => {
    if (typeof want === "string") {
      if (have.nodeType !== Node.TEXT_NODE) return have.replaceWith(make(want));
      if (have.data !== want) have.data = want;
      return;
    }
    const [tag, attributes, ...children] = want;
    if (have.nodeType !== Node.ELEMENT_NODE || have.localName !== tag) return have.replaceWith(make(want));
    for (const name of have.getAttributeNames()) {
      // Only `update` opens and closes folds.
      if (!(name in attributes) && name !== "open") have.removeAttribute(name);
    }
    for (const [name, value] of Object.entries(attributes)) {
      if (name !== "open" && have.getAttribute(name) !== value) have.setAttribute(name, value);
    }
    // Entries with a key are moved, not written over.
    const keyed = new Map();
    for (const child of have.children) if (child.dataset?.key) keyed.set(child.dataset.key, child);
    if (keyed.size > 0) {
      // An entry that stayed in place would make all later ones move, and moving loses the keyboard focus.
      const keys = new Set(children.map((child) => child[1]?.["data-key"]));
      for (const [key, child] of keyed) if (!keys.has(key)) child.remove();
      children.forEach((child, index) => {
        const known = keyed.get(child[1]?.["data-key"]);
        const here = have.childNodes[index];
        if (known && known !== here) have.insertBefore(known, here ?? null);
        else if (!known && here) have.insertBefore(make(child), here);
      });
    }
    while (have.childNodes.length > children.length) have.lastChild.remove();
    children.forEach((child, index) => {
      if (index < have.childNodes.length) patch(have.childNodes[index], child);
      else have.append(make(child));
    });
  };

  // The reader's choices are kept by id, because a fold is recreated when it moves to another list.
  const chosen = new Map();
  const isOpen = (fold) => chosen.get(fold.dataset.fold) ?? "open" in fold.dataset;
  const update = (tree) => {
    const folds = () => document.querySelectorAll("details[data-fold]");
    for (const fold of folds()) if (fold.open !== isOpen(fold)) chosen.set(fold.dataset.fold, fold.open);
    patch(document.getElementById("page"), tree);
    for (const fold of folds()) fold.open = isOpen(fold);
  };

  document.addEventListener("content", (event) => update(event.detail));
})();
