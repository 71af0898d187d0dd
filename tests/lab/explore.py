"""Searches for faults with new inputs until the time is up. `.ci/run explore` builds what this needs.

The simulator gets half of the time. The rest goes to searches on real processes, in an order that the seed draws, so that
short runs cover different ones. One that hangs is stopped at four times its usual length, even if the time is up.
Each failure is saved in target/explore, with the command that repeats it.
"""

import argparse
import random
import shlex
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from tests.lab.cases import logged, positive
from tests.lab.chaos import sync_scenarios  # noqa: F401  (registers the power cuts)
from tests.lab.chaos.flaw_table import FLAWS
from tests.lab.chaos.world import SCENARIOS
from tests.lab.programs import ROOT, TARGET, build_vedette

SAVED = Path(TARGET, "explore")
LAB = "python3 -m tests.lab"
# The hosts have their own /tmp, and the suite keeps its logs in target/soak.
SOAK = f"env -u TMPDIR {LAB} soak"
FLAWS_AT_ONCE = 8
OVERRUN_FACTOR = 4
# The cluster grids take too long as a whole, so the seed chooses one cell of this many.
GRID_STRIDE = 11
SETUPS = ("async", "sync", "stock")


@dataclass(frozen=True)
class Search:
    name: str
    # On 2 cores. A search starts only if this much time is left.
    minutes: int
    # The worst that its failure can mean, until a diagnosis says more.
    failure_class: str
    command: str


def searches(seed: int, order: random.Random) -> list[Search]:
    flaws = order.sample(list(FLAWS), len(FLAWS))
    batches = [flaws[at : at + FLAWS_AT_ONCE] for at in range(0, len(flaws), FLAWS_AT_ONCE)]
    simulator = "tests/run --only simulator --sweeps --deadline 3600"
    power_cuts = " ".join(f"--scenario {name}" for name in SCENARIOS if name.startswith("power-cut"))
    return [
        *(Search(f"flaws-{n}", 2, "safety", f"{LAB} flaws --jobs 4 {shlex.join(batch)}") for n, batch in enumerate(batches, 1)),
        *(Search(f"soak-{it}", 30, "safety", f"{SOAK} --installation {it} --steps 100 --seed {seed}") for it in ("defaults", "sync", "stock")),
        *(Search(f"load-{it}", 11, "promptness", f"{LAB} false-alarms load/{it}") for it in SETUPS),
        Search("routine", 3, "safety", f"{LAB} routine --jobs 3 --seed {seed}"),
        Search("power-cuts", 2, "safety", f"{LAB} durability --durability sync-disk --pace 50 --jobs 4 {power_cuts} --seed {seed}"),
        Search("properties", 3, "safety", f"env PROPTEST_RNG_SEED={seed} tests/run --only unit"),
        Search("live-drills", 20, "safety", f"{LAB} live-drills --jobs 3"),
        Search("chaos-of-all-systems", 12, "safety", f"{LAB} chaos --pace 50 --calm 2 --peer redis8 --jobs 6"),
        Search("workers", 30, "progress", f"{LAB} workers --seed {seed}"),
        Search("workers-behind-proxies", 30, "progress", f"{LAB} workers --proxy --seed {seed}"),
        Search("durable-workers", 20, "safety", f"{LAB} workers --durability --seed {seed}"),
        Search("proxy-clients", 15, "safety", f"{LAB} proxy-clients --seed {seed}"),
        Search("whole-grid", 20, "safety", f"env VEDETTE_STRIDE=1 {simulator} simulation::grid:: simulation::proxy::every_byte"),
        Search("cluster-grids", 5, "safety", f"env VEDETTE_STRIDE={GRID_STRIDE} VEDETTE_FIRST={seed % GRID_STRIDE} {simulator} simulation::cluster::grid::"),
        Search("planted-bugs", 10, "safety", f"{simulator} every_planted_bug_is_caught failing_schedule_is_minimized"),
    ]


def search_simulator(seed: int, seconds: int) -> bool:
    """The test prints its own rates, and saves its own failures."""
    variables = [f"VEDETTE_FIRST={seed}", f"VEDETTE_SECONDS={seconds}", f"VEDETTE_SAVE={SAVED}"]
    options = ["--only", "simulator", "--ignored", "--nocapture", "--deadline", str(seconds + 1800)]
    return subprocess.run(["env", *variables, "tests/run", *options, "simulation::explore::new_seeds"], cwd=ROOT, check=False).returncode == 0


def passes(search: Search, seed: int) -> bool:
    began, log = time.monotonic(), SAVED / f"{search.name}-{seed}.log"
    # A search that hangs has found something too. The logs of failed cases stay beside the saved command.
    launcher = ["timeout", "--kill-after=60", f"{OVERRUN_FACTOR * search.minutes}m", "env", "KEEP=1"]
    with tempfile.TemporaryDirectory(prefix="explore-", ignore_cleanup_errors=True) as kept:
        result = logged([*launcher, f"TMPDIR={kept}", *shlex.split(search.command)], log)
        if result.failures:
            shutil.make_archive(str(log.with_suffix("")), "gztar", kept)
    print(f"{'FAILED' if result.failures else 'ok':6} {search.name} ({time.monotonic() - began:.0f} s)")
    if not result.failures:
        log.unlink()
        return True
    header = {"class": search.failure_class, "check": search.name, "diagnosis": f"none yet; see {log.name}"}
    log.with_suffix(".command").write_text("".join(f"# {key}: {value}\n" for key, value in header.items()) + search.command + "\n")
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("minutes", type=positive)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6, 2**32), help="default: a new one")
    options = parser.parse_args()
    build_vedette()
    SAVED.mkdir(parents=True, exist_ok=True)
    end, order = time.monotonic() + options.minutes * 60, random.Random(options.seed)
    print(f"seed {options.seed}")
    waiting, results = searches(options.seed, order), []
    order.shuffle(waiting)
    # These come first, so that the simulator also gets the time in which no search fits.
    while fitting := [it for it in waiting if time.monotonic() + it.minutes * 60 <= end - options.minutes * 30]:
        waiting.remove(fitting[0])
        results.append(passes(fitting[0], options.seed))
    print(f"no time for: {' '.join(sorted(it.name for it in waiting)) or 'none'}")
    results.append(search_simulator(options.seed, max(1, round(end - time.monotonic()))))
    if saved := sorted(path.name for path in SAVED.iterdir() if path.suffix in (".command", ".schedule")):
        print(f"\nFailures in {SAVED}: {' '.join(saved)}\ntests/open_failures/README.md says what to do with them.")
    return 0 if all(results) else 1
