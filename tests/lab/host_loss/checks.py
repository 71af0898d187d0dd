"""What the faults share."""

import itertools
import time
from collections.abc import Callable, Iterator

from tests.lab.host_loss.fleet import HostLossFleet

# Causes a fault for about this many seconds, and describes what it observed.
Fault = Callable[[HostLossFleet, float], str]


def require(is_in_force: object, observation: str) -> None:
    """A case whose fault had no effect would pass without proving anything."""
    if not is_in_force:
        raise RuntimeError(f"the fault was not in force: {observation}")


def rounds(seconds: float) -> Iterator[int]:
    """Counts from 1 until the time is over. There is at least one round."""
    deadline = time.monotonic() + seconds
    for number in itertools.count(1):
        yield number
        if time.monotonic() >= deadline:
            return
