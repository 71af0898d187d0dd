"""Takes one fleet through a long series of ordinary operations and incidents, and checks it after each. Needs root.

The fleet is installed as the manual says, on hosts that each have a real systemd, with TLS, proxies, an archive and
Alertmanager. BullMQ, Celery, RQ and a client that records its history run throughout. The seed draws the steps. After each step:

  - no confirmed write is missing, no worker has exited, and exactly the expected logins and settings are in force on every server;
  - the forecast was true, planned work paged nobody, an incident paged and was resolved, and the printed remedies led to Healthy;
  - memory, open files and the sentinels' state have not grown.

There are three installations:

  defaults  the previous release from `vedette init`, which is then upgraded
  sync      Redis with Redis Sentinel, migrated onto bundled servers and made synchronous
  stock     Redis, whose Redis Sentinel is replaced by the previous release, which is then upgraded

A failure prints its seed and its steps. The logs are in target/soak.
"""

import argparse
import random
import shutil
import subprocess
import sys

from tests.lab.apps import libraries
from tests.lab.hosts import ROOT
from tests.lab.programs import PID_NAMESPACE, build_vedette, python, released_binary
from tests.lab.soak.runner import INSTALLATIONS, Run
from tests.lab.soak.steps import STEPS, UPGRADE

REQUIREMENTS = ("root", "systemd", "mkfs.ext4", "openssl", "prometheus-alertmanager", "redis-cli", "redis-server", "redis-sentinel")


def step_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in STEPS]:
        raise argparse.ArgumentTypeError(f"unknown steps {', '.join(unknown)}; there are {', '.join(STEPS)}")
    return names


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--installation", action="append", choices=INSTALLATIONS, help="may be repeated (default: each in turn)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a new one")
    parser.add_argument("--steps", type=int, default=150, help="the number of drawn steps (default: 150)")
    parser.add_argument("--play", type=step_names, metavar="STEP,...", help="take these steps; without `upgrade`, install today's program")
    parser.add_argument("--without", type=step_names, default=[], metavar="STEP,...", help="leave these out, to get past a known fault or the upgrade")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    upgrades = UPGRADE in options.play if options.play else UPGRADE not in options.without
    names = [options.inside] if options.inside else options.installation or INSTALLATIONS
    upgrades &= any(INSTALLATIONS[name].starts_with_previous_release for name in names)
    if options.inside:
        directory = ROOT / "target/soak" / f"{options.inside}-{options.seed}"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        run = Run(options.inside, options.seed, directory)
        return 0 if run.execute(released_binary() if upgrades else None, options.steps, options.play, options.without) else 1

    build_vedette()
    libraries.install(*REQUIREMENTS)
    if upgrades:
        released_binary()
    command = [*PID_NAMESPACE, *python("tests.lab"), "soak", *sys.argv[1:], f"--seed={options.seed}"]
    print(f"seed {options.seed}", flush=True)
    results = [subprocess.run([*command, f"--inside={name}"], check=False) for name in names]
    return int(any(result.returncode for result in results))
