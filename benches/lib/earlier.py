"""The option --earlier of the failover benchmarks, which measures an earlier binary beside the current one."""

import argparse
import os
import statistics

from tests.lab.programs import VEDETTE

SUFFIX = ", earlier build"


def add_option(parser: argparse.ArgumentParser) -> None:
    def binary(path: str) -> str:
        if not os.path.isfile(path) or not os.access(path, os.X_OK):
            raise argparse.ArgumentTypeError(f"{path} is not an executable file")
        return os.path.abspath(path)

    parser.add_argument("--earlier", type=binary, metavar="FILE", help="an earlier build of Vedette to compare with")


def variants(systems: dict[str, tuple[bool, bool]], names: list[str], earlier: str | None) -> dict[str, dict]:
    """The arguments of `LocalFleet` for each chosen system, each followed by those for the earlier build."""
    found = {}
    for name in names:
        vedette, bundled = systems[name]
        found[name] = {"vedette": vedette, "bundled": bundled, "program": VEDETTE}
        if earlier and vedette:
            found[name + SUFFIX] = found[name] | {"program": earlier}
    return found


def ratios(title: str, samples: dict[str, list[float]]) -> str:
    """A line for each system that was measured on both binaries."""
    return "".join(
        f"{title}, {name}: {statistics.median(values) / statistics.median(before):.2f} times the median of the earlier build\n"
        for name, values in samples.items()
        if values and (before := samples.get(name + SUFFIX))
    )
