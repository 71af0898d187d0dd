"""The application's machine: real workers from tests/lab/workers, and the transparent proxy that some of them use."""

import subprocess
import threading
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from tests.lab.apps.libraries import kill
from tests.lab.hosts import blocks, wait_until
from tests.lab.machines import Machine
from tests.lab.resp import Connection
from tests.lab.soak.deployment import Site, replaced
from tests.lab.soak.model import GROUP, SENTINEL_PORT
from tests.lab.workers.comparison import EXIT_DURING_JOB
from tests.lab.workers.workload import BUSY, PRODUCER, Workload

PROXY = ("127.0.0.1", 6390)
# As in the installations that have a proxy.
PROXY_WAIT_S = 30
# BullMQ is a Sentinel client. The others are standalone clients of the proxy.
SENTINEL_CLIENT = "bullmq"
LIBRARIES = (SENTINEL_CLIENT, "celery", "rq")
# A probe is repeated only in case it was lost. More of them would lengthen the queue of a slow worker.
JOB_INTERVAL_MS, PROBE_INTERVAL_MS = 1500, 4000
# The lines at the end of a log that have the cause of an exit.
LAST_LINES = 100


def through_own_proxy(site: Site) -> Connection:
    return Connection(PROXY, 2 * PROXY_WAIT_S, site.logins.data_password)


class ApplicationMachine(Machine):
    def spawn(self, name: str, argv: list[str], own_clock: bool = False, own_group: bool = False) -> subprocess.Popen:
        """Linux divides the CPU among sessions, and each daemon has its own. Workers that share one fall behind on a busy machine."""
        return super().spawn(name, ["setsid", *argv], own_clock)


class Application:
    def __init__(self, site: Site, directory: Path, program: str, cluster: str | None = None) -> None:
        """On a `cluster`, only BullMQ runs, and through the proxy, as docs/proxy.md advises."""
        self._site, self._program, self._cluster = site, program, cluster
        # A machine without a network namespace of its own, because this process already has one.
        lab = SimpleNamespace(dir=str(directory), net="127.0.0", real=False, between=None)
        self._machine = ApplicationMachine(lab, "application", 1)
        self._proxy: subprocess.Popen | None = None
        self._workloads = [Workload(name, self._machine, []) for name in (("bullmq",) if cluster else LIBRARIES)]
        for workload in self._workloads:
            workload.library = replace(workload.library, event_interval_ms=JOB_INTERVAL_MS, probe_interval_ms=PROBE_INTERVAL_MS)
        self._launchers = {workload.name: workload.launcher for workload in self._workloads}
        self._running: list[Workload] = []
        self._lock = threading.Lock()
        self.tolerated_exits = 0
        self._write_proxy_files()
        self._restart_proxy()
        threading.Thread(target=self._send_jobs, daemon=True).start()
        self.start_workers()

    def _send_jobs(self) -> None:
        while True:
            with self._lock:
                for workload in self._running:
                    workload.send_due_jobs()
            time.sleep(0.1)

    def _write_proxy_files(self) -> None:
        for name, text in (("ca.crt", self._site.logins.ca), ("sentinel.pass", self._site.logins.sentinel_password)):
            partial = Path(self._machine.dir, "partial")
            partial.write_text(text)
            partial.chmod(0o600)
            partial.rename(partial.with_name(name))

    def _restart_proxy(self) -> None:
        if self._proxy:
            self._proxy.terminate()
            assert self._proxy.wait(60) == 0, "the application's proxy did not stop cleanly"
        sentinels = ",".join(f"{host.address}:{SENTINEL_PORT}" for host in self._site.hosts)
        command = replaced(blocks("docs/proxy.md", "Running it")[0], "10.0.0.1:26379,10.0.0.2:26379,10.0.0.3:26379", sentinels)
        command = replaced(command, GROUP, self._cluster or GROUP)
        options = f"--tls --server-tls --cacert ca.crt --wait {PROXY_WAIT_S}"
        self._proxy = self._machine.spawn("proxy", ["sh", "-c", f"exec {self._program}{command.strip().removeprefix('vedette')} {options}"])
        ready = [self._program, "health", "proxy", "--ready", f"{PROXY[0]}:{PROXY[1]}"]
        wait_until("the application's proxy is ready", lambda: subprocess.run(ready, capture_output=True, check=False).returncode == 0)

    def _variables(self, library: str) -> list[str]:
        logins = self._site.logins
        variables: dict[str, object] = {"PASSWORD": logins.data_password, "HOST": PROXY[0], "PORT": PROXY[1]}
        if self._cluster:
            return ["PREFIX={bull}", "PROOF_DATABASE=0", *(f"PROOF_{name}={value}" for name, value in variables.items())]
        if library == SENTINEL_CLIENT:
            variables |= {"HOST": ",".join(host.address for host in self._site.hosts), "PORT": SENTINEL_PORT, "GROUP": GROUP}
            variables |= {"SENTINEL_PASSWORD": logins.sentinel_password, "CA": f"{self._machine.dir}/ca.crt"}
        return [f"PROOF_{name}={value}" for name, value in variables.items()]

    def start_workers(self) -> None:
        """Starts the libraries that are stopped, one after the other, because the load of all could cause a failover."""
        for workload in self._workloads:
            if workload not in self._running:
                workload.launcher = self._launchers[workload.name] + self._variables(workload.name)
                with self._lock:
                    workload.start_all()
                    self._running.append(workload)
                self._run_a_job([workload])
        self.resume_jobs()

    def stop_workers(self, libraries: tuple[str, ...] = LIBRARIES) -> None:
        stopped = [workload for workload in self._running if workload.name in libraries]
        # This notices a worker that has exited before.
        self._run_a_job(stopped)
        with self._lock:
            for workload in stopped:
                self._running.remove(workload)
                for process in workload.processes.values():
                    kill(process)

    def deploy(self, libraries: tuple[str, ...] = (SENTINEL_CLIENT,)) -> None:
        """Gives the current logins to the proxy, which reloads them, and restarts the libraries that need them."""
        self._write_proxy_files()
        self.stop_workers(libraries)
        self.start_workers()

    def restart_proxy(self, program: str | None = None) -> None:
        """The jobs in progress end first, because docs/proxy.md warns that a restart can end their workers."""
        self._program = program or self._program
        self._run_a_job(self._running)
        wait_until("no job is running", self._is_idle)
        self._restart_proxy()
        self.resume_jobs()

    def _is_idle(self) -> bool:
        clients = self._site.call(self._site.master(), "CLIENT", "LIST").splitlines()
        rq = next(workload for workload in self._workloads if workload.name == "rq")
        return sum(f" db={rq.database} " in it and " flags=b " in it for it in clients) >= len(rq.library.queues)

    def _run_a_job(self, workloads: list[Workload]) -> None:
        """Waits until each worker has run a new job. No further jobs are sent until `resume_jobs`."""
        with self._lock:
            for workload in workloads:
                workload.begin_probe()
                workload.sent_at = dict.fromkeys(workload.sent_at, 0.0)
                workload.send_due_jobs()
        waiting = list(workloads)

        def have_run() -> bool:
            with self._lock:
                waiting[:] = [workload for workload in waiting if not workload.has_recovered()]
            return not waiting

        wait_until("every worker runs a new job", have_run, seconds=240)

    def resume_jobs(self) -> None:
        with self._lock:
            for workload in self._running:
                workload.begin_event(0)

    def failures(self, may_close_connections: bool, refusals: tuple[str, ...]) -> list[str]:
        """The processes that have exited or hung since the last call.

        With any server, a worker of Celery or RQ exits on an error reply, and a busy one can exit if its connection is closed.
        """
        self._run_a_job(self._running)
        self.resume_jobs()
        assert self._proxy and self._proxy.poll() is None, "the application's proxy has exited"
        found = []
        for workload in self._workloads:
            for _, role, measure in workload.failures:
                # tests/lab/workers ends the log of each process that it replaces with such a line.
                log = Path(self._machine.lab.dir, f"{workload.name}-{role}.log").read_text().split(": the process above ")[-2]
                last_lines = "".join(log.splitlines()[-LAST_LINES:])
                has_cause = (may_close_connections and role == BUSY) or any(code in last_lines for code in refusals)
                if measure == "exits" and role != PRODUCER and workload.name in EXIT_DURING_JOB and has_cause:
                    self.tolerated_exits += 1
                else:
                    found.append(f"{workload.name} {role} {measure}")
            workload.failures.clear()
        return found

    def runs(self) -> dict[str, dict[int, int]]:
        """For each library, how often each acknowledged job has run. No further jobs are sent."""
        self._run_a_job(self._running)
        with self._lock:
            # The last probes may still be on their way.
            return {it.name: {job: runs for job, runs in it.runs().items() if job < it.first_probe} for it in self._workloads}

    def delete_results(self) -> None:
        """Celery and BullMQ keep those of finished jobs, so the data would grow with the number of steps."""
        databases = {workload.name: workload.database for workload in self._workloads}
        master = self._site.connect(self._site.master().address, self._site.server_port)
        master.call("SELECT", databases["celery"])
        master.call("DEL", "none", *master.call("KEYS", "celery-task-meta-*"))
        master.call("SELECT", databases["bullmq"])
        for key in master.call("KEYS", "bull:*:completed"):
            queue = key.removesuffix("completed")
            master.call("DEL", queue + "events", *(queue + job for job in master.call("ZPOPMIN", key, 10000)[::2]))
        master.close()
