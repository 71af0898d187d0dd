"""Installs one fleet, takes it through the steps, and reports."""

import collections
import contextlib
import io
import itertools
import random
import shutil
import sys
import time
import traceback
from collections.abc import Iterable
from pathlib import Path

from tests.lab.hosts import SystemdFleet
from tests.lab.soak import checks, gaps, history, machine
from tests.lab.soak.application import Application, through_own_proxy
from tests.lab.soak.bundled import Bundled, add_alertmanager
from tests.lab.soak.context import Context, Expected, Paging
from tests.lab.soak.deployment import Site
from tests.lab.soak.migrated import Migrated
from tests.lab.soak.model import SETTINGS
from tests.lab.soak.pager import Pager
from tests.lab.soak.resources import Resources
from tests.lab.soak.steps import OPENING, STEPS, UPGRADE, draw
from tests.lab.soak.stock import Stock

INSTALLATIONS: dict[str, type[Bundled]] = {"defaults": Bundled, "sync": Migrated, "stock": Stock}
# The name of the previous release's program in /mnt/shared.
PREVIOUS = "previous"
LIFETIME_S = 24 * 3600
# The readiness checks find a fault within about 30 s, and an archiver confirms a gap within 37 s. The alert takes another 6 s.
LAST_ALERT_S = 45


class TimedLog(io.TextIOWrapper):
    """Starts what is printed with its time, for comparison with the hosts' journals."""

    def write(self, text: str) -> int:
        return super().write(f"{time.strftime('%T')} {text}" if text.strip() else text)


class Run:
    """Standard output goes to a log in `directory`. Only `report` writes to the terminal."""

    def __init__(self, installation: str, seed: int, directory: Path) -> None:
        self._installation, self._seed, self._directory = installation, seed, directory
        self._terminal = sys.stdout
        self._played: list[str] = []
        self._resources = Resources()

    def report(self, text: str) -> None:
        print(f"== {text}")
        print(f"{time.strftime('%T')} {self._installation}: {text}", file=self._terminal, flush=True)

    def _install(self, fleet: SystemdFleet, program: str) -> Context:
        site = Site(fleet)
        pager = Pager(self._directory, site.gaps.explain)
        for host in site.hosts:
            machine.prepare(host, program)
        installation = INSTALLATIONS[self._installation](site)
        installation.install()
        site.wait_until_healthy()
        add_alertmanager(site)
        site.wait_until_healthy()
        site.model.file_users = set(site.call(site.operator, "ACL", "USERS")) - set(site.model.users)
        site.model.file_settings = {name: site.call(site.operator, "CONFIG", "GET", name)[1] for name in SETTINGS} | site.model.file_settings
        application = Application(site, self._directory, str(fleet.shared / program))
        routes = {history.SENTINELS: history.through_sentinels, "own-proxy": through_own_proxy}
        if not installation.is_stock:
            routes["host-proxy"] = history.through_host_proxy
        client = history.Client(site, installation.is_synchronous, routes)
        context = Context(site, installation, application, client, pager, is_upgraded=program != PREVIOUS)
        # A slow installation may alert.
        context.expected = Expected(Paging.MAYBE)
        checks.check_step(context)
        self.report(f"installed {site.operator.run('vedette --version').strip()}")
        return context

    def _play(self, context: Context, names: Iterable[str]) -> None:
        repeats: collections.Counter[str] = collections.Counter()
        for name in names:
            began, step, exits = time.monotonic(), STEPS[name], context.application.tolerated_exits
            timed = len(context.pager.delays)
            self._played.append(name)
            print(f"== step {len(self._played)} begins: {name}")
            assert step.applies(context), f"{name} does not apply now"
            # A step makes the same choices when others are left out of a replay.
            repeats[name] += 1
            context.chance = random.Random(f"{self._seed} {name} {repeats[name]}")
            # The previous release is built without optimization, and can lose its majority on a busy machine.
            context.expected = Expected(Paging.NEVER if context.is_upgraded or name == UPGRADE else Paging.MAYBE)
            step.action(context, *step.arguments)
            pages = checks.check_step(context)
            context.site.gaps.end_step()
            if context.is_upgraded:
                self._resources.check_step(context.site)
            delay = "".join(f" after {it.taken:.1f} s" + " (late)" * it.is_late for it in context.pager.delays[timed:])
            notes = f"; paged{delay}: {', '.join(pages)}" * bool(pages) + "; a worker exited, as expected" * (context.application.tolerated_exits > exits)
            self.report(f"step {len(self._played)}, {name}, {time.monotonic() - began:.0f} s{notes}")

    def _finish(self, context: Context) -> None:
        context.expected = Expected()
        time.sleep(LAST_ALERT_S)
        context.site.gaps.forbid_all()
        context.site.wait_until_healthy(gaps.WARNING_S)
        checks.check_step(context)
        self._resources.check_trend()

    def _save_logs(self, fleet: SystemdFleet) -> None:
        for host in fleet.machines:
            print(f"{host.name}$ vedette status --verbose\n{host.attempt('vedette status --verbose 2>&1').stdout}")
            (self._directory / f"{host.name}.journal").write_text(host.journal(20000))
            divergent = host.attempt("find -L /var/lib/vedette -name 'divergent-*.resp' -exec tail -v -c 20000 {} + | cat -v").stdout
            (self._directory / f"{host.name}.divergent").write_text(divergent)

    def execute(self, previous: str | None, count: int, listed: list[str] | None, without: list[str]) -> bool:
        """Plays the listed steps, or else `count` drawn ones after the upgrade. Without `previous`, it installs today's program."""
        with TimedLog((self._directory / "run.log").open("wb"), line_buffering=True) as log, contextlib.redirect_stdout(log):
            with SystemdFleet(binary=False, lifetime=LIFETIME_S) as fleet:
                try:
                    if previous:
                        shutil.copy(previous, fleet.shared / PREVIOUS)
                    context = self._install(fleet, PREVIOUS if previous else "vedette")
                    without = without if previous else [*without, UPGRADE]
                    opening, drawn = ((name for name in names if name not in without) for names in (OPENING, draw(context, self._seed)))
                    self._play(context, listed or itertools.chain(opening, itertools.islice(drawn, count)))
                    self._finish(context)
                # Whatever has gone wrong, the seed and the steps are needed to repeat it.
                except Exception as error:  # noqa: BLE001
                    print(traceback.format_exc())
                    self._save_logs(fleet)
                    self.report(f"FAILED with seed {self._seed}: {error!r}\nThe logs are in {self._directory}. To repeat the steps:")
                    replay = f"python3 -m tests.lab soak --installation {self._installation} --seed {self._seed} --play {','.join(self._played)}"
                    print(replay, file=self._terminal, flush=True)
                    return False
            for line in self._resources.summary():
                self.report(line)
            delays, exits = context.pager.delays, context.application.tolerated_exits
            self.report(f"{len(delays)} incidents had to page, and {sum(it.is_late for it in delays)} paged late")
            self.report(f"passed {len(self._played)} steps with seed {self._seed}; {exits} expected exits of Celery or RQ workers")
            return True
