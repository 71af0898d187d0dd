"""Runs the code of docs/clients.md against a fleet with TLS and both passwords, through a power cut and a switchover."""

import subprocess

from tests.lab.hosts import ROOT, SystemdFleet, blocks, wait_until
from tests.lab.install.steps import master_host, on_server

PAGE = "docs/clients.md"
# Each example leaves a connected `client`. These loops go on to use it, and retry after an error as an application does.
PYTHON_LOOP = """
import itertools, time, redis
for count in itertools.count():
    try:
        client.set("LIBRARY", count)
    except redis.RedisError as error:
        print("LIBRARY:", repr(error))
    time.sleep(0.1)
"""
JAVASCRIPT_LOOP = """
for (let count = 0; ; count += 1) {
  await client.set("LIBRARY", String(count)).catch((error) => console.error("LIBRARY:", error.message));
  await new Promise((resolve) => setTimeout(resolve, 100));
}
"""
RUNNERS = {
    "python": (PYTHON_LOOP, [ROOT / "target/venv/bin/python", "-c"]),
    "js": (JAVASCRIPT_LOOP, ["node", "--input-type=module", "--eval"]),
}
LANGUAGES = {"redis-py": "python", "ioredis": "js", "node-redis": "js"}


def start(library, directory):
    (variables,) = blocks(PAGE, "Sentinel clients")
    (example,) = blocks(PAGE, library, LANGUAGES[library])
    loop, interpreter = RUNNERS[LANGUAGES[library]]
    program = example + loop.replace("LIBRARY", library)
    return subprocess.Popen(["bash", "-e", "-c", variables + 'exec "$@"', "bash", *interpreter, program], cwd=directory)


def assert_writes_reach(master, library, process):
    before = on_server(master, f"GET {library}")

    def has_written():
        assert process.poll() is None, f"{library} has exited"
        return on_server(master, f"GET {library}") != before

    wait_until(f"{library} writes to {master.address}", has_written)


def assert_all_follow(old_master):
    master = wait_until("the master has moved", lambda: (host := master_host(fleet)) is not old_master and host)
    # A replica also changes, so the role is checked first.
    wait_until("it has that role", lambda: on_server(master, "ROLE")[0] == "master")
    for library, process in processes.items():
        assert_writes_reach(master, library, process)
    return master


subprocess.run([ROOT / "tests/support/requirements", "install", "python-clients", "node-clients"], check=True)

with SystemdFleet() as fleet:
    fleet.install("--tls")
    first, second, third = fleet.hosts
    (first.home / "node_modules").symlink_to(ROOT / "target/node/node_modules")
    processes = {library: start(library, first.home) for library in LANGUAGES}
    try:
        assert assert_all_follow(None) is first
        assert on_server(first, "GET greeting") == ["hello"]

        # The clients get no reset, and the first sentinel in their lists is lost too.
        fleet.hosts = [second, third]
        first.power_off()
        master = assert_all_follow(first)

        first.power_on()
        fleet.hosts = [first, second, third]
        fleet.wait_until_healthy()
        first.run("vedette failover mymaster --timeout 30s")
        assert_all_follow(master)
    finally:
        for process in processes.values():
            process.kill()
            process.wait()
