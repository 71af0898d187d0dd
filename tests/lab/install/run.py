"""Runs the blocks of the guides on hosts that each have a real systemd. Needs root.

Each file in `scenarios` is a case. The logs are in target/install. `routine-work` fails on a busy machine, and
runs only if it is named.
"""

from pathlib import Path

from tests.lab.cases import Result, logged, option_parser, run_cases, select
from tests.lab.programs import PID_NAMESPACE, TARGET, build_vedette, python

SCENARIOS = {file.stem: f"scenarios.{file.stem}" for file in sorted(Path(__file__).with_name("scenarios").glob("*.py"))}
CASES = SCENARIOS | {"routine-work": "routine_work"}


def on_hosts(module: str) -> list[str]:
    return [*PID_NAMESPACE, *python(f"tests.lab.install.{module}")]


def run(name: str) -> Result:
    return logged(on_hosts(CASES[name]), Path(TARGET, "install", f"{name}.log"))


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, CASES if options.patterns or options.list else SCENARIOS)
    build_vedette()
    return run_cases(names, options, run)
