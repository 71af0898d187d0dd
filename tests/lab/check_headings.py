"""Checks that the guides still have the blocks which the scenarios run, because most of those run only before a release.

It follows the calls of `blocks` and `recipe` whose page and heading are literals or constants of the same file.
"""

import ast
import sys
from collections.abc import Iterator

from tests.lab.hosts import ROOT, blocks


def references(source: str) -> Iterator[tuple[int, list[str]]]:
    """The line of each call, and the arguments for `blocks`."""
    module = ast.parse(source)
    constants = {ast.unparse(it.targets[0]): it.value.value for it in module.body if isinstance(it, ast.Assign) and isinstance(it.value, ast.Constant)}
    for call in (it for it in ast.walk(module) if isinstance(it, ast.Call)):
        count = {"blocks": 3, "recipe": 2}.get(ast.unparse(call.func).rpartition(".")[2], 0)
        values = [it.value if isinstance(it, ast.Constant) else constants.get(ast.unparse(it)) for it in call.args[:count]]
        if values and all(isinstance(value, str) for value in values):
            yield call.lineno, values


def main() -> str | None:
    checked, faults = 0, []
    for file in sorted((ROOT / "tests/lab").rglob("*.py")):
        for line, arguments in references(file.read_text()):
            checked += 1
            try:
                blocks(*arguments)
            except (AssertionError, OSError) as error:
                faults.append(f"{file.relative_to(ROOT)}:{line}: {error}")
    print(f"checked {checked} references to the guides")
    if not checked:
        faults.append("no reference was found")
    return "\n".join(faults) or None


sys.exit(main())
