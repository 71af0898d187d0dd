"""Starts today's program on the files of a stopped fleet of each release.

The fleet must reach today's feature level, and have the keys, users, settings, incidents and slot map that the release
reported. Then the release's backups and archives are restored. Uses loopback only, and needs neither root nor git.
"""

import json
import subprocess
from functools import partial
from pathlib import Path

from tests.lab.cases import option_parser, run_cases, select
from tests.lab.programs import RELEASES, ROOT, VEDETTE, build_vedette, released_binary
from tests.lab.upgrade.case import in_directory
from tests.lab.upgrade.fleet import GROUP
from tests.lab.upgrade.node import check
from tests.lab.upgrade.recorder import Recorder, pack
from tests.lab.upgrade.stored_fleet import Json, StoredFleet, merge, reserved_address

RELEASED = Path(ROOT, "tests/released")
FILES, EXPECTED = "stopped-fleet.tar.xz", "stopped-fleet.json"


def check_equal(what: str, actual: object, expected: object) -> None:
    """Names the innermost value that differs."""
    if isinstance(actual, dict) and isinstance(expected, dict):
        for key in sorted(actual.keys() | expected.keys()):
            check_equal(f"{what}/{key}", actual.get(key), expected.get(key))
    check(actual == expected, f"{what} is {actual}, but the release had {expected}")


def check_report(report: Json, expected: Json) -> None:
    # The start may add an incident, and steps to the last one.
    report["incidents"] = {
        key: incident | {"steps": incident["steps"][: len(expected["incidents"][key]["steps"])]}
        for key, incident in report["incidents"].items()
        if key in expected["incidents"]
    }
    check_equal("report", report, expected)


def restore(fleet: StoredFleet, binary: Path, name: str, source: str, expected: Json) -> None:
    check(fleet.data_by_set()[name] != expected, f"{name} has the data of {source} before the restore")
    fleet.cli(binary, "restore", name, source, "--yes", *fleet.login)
    fleet.wait_until_settled()
    check_equal(f"{name} from {source}", fleet.data_by_set()[name], expected)


def open_fleet(release: str, directory: Path, binary: Path) -> str:
    expected = json.loads((RELEASED / release / EXPECTED).read_text())
    report = expected["report"]
    subprocess.run(["tar", "--extract", "--no-same-owner", "--file", RELEASED / release / FILES], cwd=directory, check=True)
    fleet = StoredFleet(directory, has_cluster=report["slots"] is not None)
    try:
        fleet.cli(binary, "check", *(node.arguments[-1] for node in fleet.data + fleet.sentinels))
        fleet.start_all(binary)
        level = fleet.wait_for("a sentinel", lambda: fleet.log_version(fleet.sentinels[0]))
        fleet.wait_for(f"feature level {level}", lambda: all(fleet.feature_level(it) == level for it in fleet.sentinels))
        check_report(fleet.report(), report)
        durability = report["group-settings"][GROUP]["durability"]
        fleet.wait_for(durability, lambda: fleet.master(GROUP).info().get("vedette_durability", "async") == durability)
        for name, backup in expected["backups"].items():
            restore(fleet, binary, name, backup["file"], backup["data"])
        for name in expected["archives"]:
            restore(fleet, binary, name, "archive", merge([report["data"][group] for group in fleet.data_sets[name]]))
    finally:
        fleet.kill_all()
    return f"level {expected['feature-level']} to {level}, {len(expected['backups'])} backups, {len(expected['archives'])} archives"


def record(release: str, directory: Path, level: int) -> str:
    files = RELEASED / release / FILES
    check(not files.exists(), f"{files} exists, and a fixture is never replaced")
    binary = Path(released_binary(release))
    expected = Recorder(directory, binary, level).record()
    files.parent.mkdir(exist_ok=True)
    pack(directory, files)
    files.with_name(EXPECTED).write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
    return f"recorded {files.stat().st_size} bytes"


def play(release: str, record_level: int | None, directory: Path) -> str:
    with reserved_address():
        return record(release, directory, record_level) if record_level else open_fleet(release, directory, Path(VEDETTE))


def main() -> int:
    parser = option_parser(__doc__)
    parser.add_argument("--record-level", type=int, metavar="N", help="instead, record the fleet of a release whose feature level is N")
    options = parser.parse_args()
    releases = select(parser, options, RELEASES)
    if options.jobs > 1:
        parser.error("these fleets have the same addresses, so they run one at a time")
    if options.record_level and len(releases) != 1:
        parser.error("--record-level needs one commit")
    if not options.record_level:
        build_vedette()
    return run_cases(releases, options, lambda release: in_directory(partial(play, release, options.record_level)))
