"""Runs the blocks of the guides on hosts that each have a real systemd. Needs root.

Each file in `scenarios` is a case. The logs are in target/install. The cases `routine-work/*` fail on a busy machine,
and run only if they are named.
"""

from pathlib import Path

from tests.lab.apps import libraries
from tests.lab.cases import Result, logged, option_parser, run_cases, select
from tests.lab.install import routine_work
from tests.lab.programs import PID_NAMESPACE, TARGET, build_vedette, python

SCENARIOS = {file.stem: f"scenarios.{file.stem}" for file in sorted(Path(__file__).with_name("scenarios").glob("*.py"))}
CASES = SCENARIOS | {f"routine-work/{name}": f"routine_work {name}" for name in routine_work.CASES}


def on_hosts(module: str, *arguments: str) -> list[str]:
    return [*PID_NAMESPACE, *python(f"tests.lab.install.{module}"), *arguments]


def run(name: str) -> Result:
    return logged(on_hosts(*CASES[name].split()), Path(TARGET, "install", f"{name}.log"))


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, CASES if options.patterns or options.list else SCENARIOS)
    build_vedette()
    if any(name not in SCENARIOS for name in names):
        libraries.install()
    return run_cases(names, options, run)
