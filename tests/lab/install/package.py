"""Tests what users install.

  debian          The package and its tarball: reproducibility, lintian, and installation, upgrade, removal and purge
                  on a host with systemd. Needs root.
  cargo-install   `cargo install` from a git URL (of HEAD) and from the packaged crate. This compiles Vedette twice,
                  without optimization.
"""

from pathlib import Path

from tests.lab.cases import Result, logged, option_parser, run_cases, select
from tests.lab.install.run import on_hosts
from tests.lab.programs import TARGET, build_vedette


def run(name: str) -> Result:
    script = Path(__file__).with_suffix(".sh")
    return logged([script, name, *on_hosts("package_lifecycle")], Path(TARGET, "install", f"{name}.log"))


def main() -> int:
    parser = option_parser(__doc__)
    options = parser.parse_args()
    names = select(parser, options, ("debian", "cargo-install"))
    if "debian" in names:
        build_vedette()
    return run_cases(names, options, run)
