"""Writes the package's copyright file: Vedette's own notices and those of the statically linked crates."""

import json
import re
import subprocess
from pathlib import Path

NOTICE_FILE = re.compile(r"(LICEN[CS]E|COPYING|COPYRIGHT|NOTICE|UNLICENSE)", re.IGNORECASE)
# Debian policy wants a reference to its own copy in place of these texts.
COMMON_LICENCES = {
    "Apache-2.0": re.compile(
        r"[ \t]*Apache License\s+Version 2\.0, January 2004.*?"
        r"(limitations\s+under the License\.|END OF TERMS AND CONDITIONS(?!\s+APPENDIX)|\Z)",
        re.DOTALL,
    ),
    "GFDL-1.2": re.compile(r"[ \t]*GNU Free Documentation License\s+Version 1\.2, November 2002.*", re.DOTALL),
    "GPL-2": re.compile(r"[ \t]*GNU GENERAL PUBLIC LICENSE\s+Version 2, June 1991.*", re.DOTALL),
    "MPL-2.0": re.compile(r"Mozilla Public License,? [Vv]ersion 2\.0\s+=*\s*1\. Definitions.*", re.DOTALL),
}
RULE = "-" * 78


def cargo(root: Path, *arguments: str) -> str:
    return subprocess.run(
        ["cargo", *arguments, "--locked"], cwd=root, check=True, stdout=subprocess.PIPE, text=True
    ).stdout


def linked_crates(root: Path) -> list[dict]:
    """The crates whose code is in the binary. Procedural macros and build tools are not."""
    tree = cargo(root, "tree", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}")
    linked = {(words[0], words[1].removeprefix("v")) for words in map(str.split, tree.splitlines())}
    host = subprocess.check_output(["rustc", "--print", "host-tuple"], cwd=root, text=True).strip()
    packages = json.loads(cargo(root, "metadata", "--format-version=1", f"--filter-platform={host}"))["packages"]
    crates = [crate for crate in packages if crate["source"] and (crate["name"], crate["version"]) in linked]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def notices_of(crate: dict) -> list[str]:
    """The licence files of a crate, including those of the C code that it bundles."""
    texts = []
    for path in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
        if path.is_file() and NOTICE_FILE.match(path.name) and path.suffix not in (".rs", ".html"):
            text = path.read_text(encoding="utf-8", errors="replace")
            for name, pattern in COMMON_LICENCES.items():
                text = pattern.sub(f"See /usr/share/common-licenses/{name}.", text)
            texts.append("\n".join(line.rstrip() for line in text.strip().splitlines()))
    if not texts:
        authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
        texts.append(f"Copyright {authors}. The crate has no licence file; it declares {crate['license']}.")
    return texts


def copyright_text(root: Path) -> str:
    crates = linked_crates(root)
    users: dict[str, list[str]] = {}
    for crate in crates:
        for text in dict.fromkeys(notices_of(crate)):
            users.setdefault(text, []).append(f"{crate['name']} {crate['version']}")
    sections = [
        (root / "NOTICE").read_text(encoding="utf-8").strip(),
        (root / "LICENSE-MIT").read_text(encoding="utf-8").strip(),
        "On Debian systems, the Apache License 2.0 is in /usr/share/common-licenses/Apache-2.0.",
        "/usr/bin/vedette is statically linked with the Rust standard library (Copyright The Rust\n"
        "Project Contributors; MIT OR Apache-2.0) and with these crates. Their notices follow.\n\n"
        + "\n".join(f"  {crate['name']} {crate['version']}: {crate['license']}" for crate in crates),
    ]
    sections += ["\n".join(f"Crate: {name}" for name in names) + f"\n\n{text}" for text, names in users.items()]
    return f"\n\n{RULE}\n\n".join(sections) + "\n"
