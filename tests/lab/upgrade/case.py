"""Runs one case on loopback, in a directory that is kept if the case fails."""

import contextlib
import io
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.lab.cases import Result
from tests.lab.resp import ReplyError
from tests.lab.upgrade.node import CheckFailed


def in_directory(play: Callable[[Path], str | None]) -> Result:
    """What `play` returns is the result's fact, and what it prints are the details."""
    directory, printed = Path(tempfile.mkdtemp(prefix="vedette-upgrade-")), io.StringIO()
    try:
        with contextlib.redirect_stdout(printed):
            fact = play(directory)
    except (CheckFailed, ReplyError, OSError, subprocess.SubprocessError) as error:
        return Result(failures=[str(error)], details=[*printed.getvalue().splitlines(), f"Logs and data are in {directory}."])
    shutil.rmtree(directory)
    return Result(facts=[fact] if fact else [], details=printed.getvalue().splitlines())
