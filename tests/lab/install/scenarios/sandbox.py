"""Runs a group's whole life in the shipped units, and fails if their sandbox denies any system call or file.

strace records every failed call, so a denial counts even if the daemon carries on without a message.
"""

import json
import re
import subprocess
import time

from tests.lab.hosts import ROOT, SystemdFleet, wait_until
from tests.lab.install.steps import master_host, on_server

ARCHIVE = "file:///var/lib/archive"
HOOK = "#!/bin/sh\ncd /var/lib/vedette/sentinel-*/ && cat > hook-ran\n"
STRACE = "strace --follow-forks --failed-only --decode-pids=comm --quiet=all --signal=none --attach=1"
CALL = re.compile(r"\d+<(?P<thread>.*?)> +(?P<call>.*) = -1 (?P<error>E\w+) .*")
# The manager, its services, and its children before they execute a unit's program.
SYSTEMD = re.compile(r"systemd.*|journalctl|\(.*\)")
DENIALS = ("EPERM", "EACCES", "EROFS", "EAFNOSUPPORT", "ENOSYS")
# RestrictNamespaces= cannot inspect this call. It reports it as missing, so that the C library uses clone.
REPLACED_CALL = "clone3("
# This returns a register of the code that a signal interrupted, which strace shows as an error if it is negative.
SIGNAL_RETURN = "rt_sigreturn("
# The daemons create files here, or look for those of a thread that has ended.
OWN_FILES = re.compile(r"/var/lib/(private/)?(vedette|archive)(/|$)|/proc/(self|\d+)/")


def start_tracing(host):
    tracer = subprocess.Popen(host.command(f"exec {STRACE} --output='|grep --line-buffered -v EAGAIN > trace'"))
    wait_until("strace is attached", lambda: host.succeeds("grep -q 'TracerPid:.[1-9]' /proc/1/status"))
    return tracer


def denials(host):
    """The calls that were refused, and those that missed a file which the host has."""
    lines = (host.home / "trace").read_text(errors="replace").splitlines()
    calls = {call.groups() for call in map(CALL.match, lines) if call and not SYSTEMD.fullmatch(call["thread"])}
    assert any(error == "EINPROGRESS" for _, _, error in calls), "the trace lacks the daemons' connections"
    missed = {path for _, call, error in calls if error == "ENOENT" for path in re.findall(r'"(/[^"]*)"', call)[:1]}
    paths = "".join(f"{path}\n" for path in missed if not OWN_FILES.match(path))
    hidden = host.run('while read -r path; do [ ! -e "$path" ] || echo "$path"; done', stdin=paths, quiet=True)
    refused = {
        f"{thread}: {call}: {error}"
        for thread, call, error in calls
        if error in DENIALS and not call.startswith((REPLACED_CALL, SIGNAL_RETURN))
    }
    return refused | {f"{path} is hidden" for path in hidden.splitlines()}


def info(host, section):
    return dict(line.split(":", 1) for line in on_server(host, f"INFO {section}") if ":" in line)


def write_keys(host, prefix):
    """Enough for several blocks of a snapshot."""
    script = f"for n = 1, 2000 do redis.call('SET', '{prefix}' .. n, string.rep('x', 1000)) end"
    on_server(host, f'EVAL "{script}" 0')


def install(fleet):
    """Host names make the daemons use the resolver."""
    fleet.install(f"--tls --proxy --archive {ARCHIVE}", names=[host.name for host in fleet.hosts])
    for host in fleet.hosts:
        host.write("/usr/local/bin/hook", HOOK)
        host.run("chmod 755 /usr/local/bin/hook")
        hooks = "hooks:\n  post-failover-master: { program: /usr/local/bin/hook }\n"
        host.run(f"cat >> /etc/vedette/sentinel-{host.number}.yaml", stdin=hooks)
        host.run("systemctl restart 'vedette-sentinel@*'")
        fleet.wait_until_healthy()


def persist(master):
    write_keys(master, "first")
    on_server(master, "BGSAVE SCHEDULE")
    wait_until("the snapshot is written", lambda: info(master, "persistence")["rdb_changes_since_last_save"] == "0")
    rewrites = info(master, "persistence")["aof_rewrites"]
    on_server(master, "BGREWRITEAOF")
    wait_until(
        "the append-only file is rewritten",
        lambda: (now := info(master, "persistence"))["aof_rewrites"] != rewrites and now["aof_rewrite_in_progress"] == "0",
    )
    assert info(master, "persistence")["aof_last_bgrewrite_status"] == "ok"


def sync_in_full(fleet, master):
    replica = next(host for host in fleet.hosts if host is not master)
    syncs = int(info(master, "stats")["sync_full"])
    replica.run("systemctl stop vedette-server@6379; rm -r /var/lib/vedette/server-6379/*; systemctl start vedette-server@6379")
    wait_until("the replica is synchronized in full", lambda: int(info(master, "stats")["sync_full"]) > syncs)
    fleet.wait_until_healthy()


def restore(fleet, master):
    master.run("rm -f backup.rdb; vedette backup mymaster -o backup.rdb")
    write_keys(master, "second")
    on_server(master, "FLUSHALL ASYNC")
    master.run("vedette restore mymaster backup.rdb --yes")
    assert on_server(master_host(fleet), "DBSIZE") == ["2000"]


def scrape(host):
    """Returns the start times of the sentinel and the proxy."""
    login = '--cacert /etc/vedette/tls/ca.crt -u "metrics:$(cat /etc/vedette/secrets/http-metrics.pass)"'
    urls = (f"{login} https://{host.name}:26380", f"http://{host.name}:26378")
    pages = [host.run(f"curl -fsS {url}/metrics", quiet=True) for url in urls]
    return [float(re.search(r"^process_start_time_seconds (\S+)", page, re.MULTILINE)[1]) for page in pages]


def fail_over(fleet):
    def epoch():
        return json.loads(fleet.hosts[0].attempt("vedette status --json").stdout)["groups"][0]["epoch"]

    fleet.hosts[0].run("vedette failover mymaster")
    hook_ran = "test -s /var/lib/vedette/sentinel-*/hook-ran"
    wait_until("the hook has run", lambda: any(host.succeeds(hook_ran) for host in fleet.hosts))
    fleet.wait_until_healthy()
    before = epoch()
    master_host(fleet).run("systemctl kill --signal KILL vedette-server@6379")
    wait_until("a master is named again", lambda: epoch() > before)
    fleet.wait_until_healthy()


def crash_large_server(fleet: SystemdFleet) -> None:
    """Only a large server starts a closer."""
    master = master_host(fleet)
    # Under strace, one command of that size could outlast down-after.
    keys = [f"large{number}" for number in range(30)]
    for key in keys:
        on_server(master, f"SETRANGE {key} 10000000 x")
    wait_until("the closer runs", lambda: master.succeeds("pgrep -x vedette-closer"))
    restarts = master.run("systemctl show -P NRestarts vedette-server@6379").strip()
    master.run("systemctl kill --kill-whom main --signal KILL vedette-server@6379")
    wait_until("the server has restarted", lambda: master.run("systemctl show -P NRestarts vedette-server@6379").strip() != restarts)
    fleet.wait_until_healthy()
    on_server(master_host(fleet), f"UNLINK {' '.join(keys)}")


def run_agent(host):
    """An agent needs a Redis server. This one has no sentinel, so the agent pauses it."""
    host.run("redis-server --port 6400 --save '' --daemonize yes")
    host.write("/etc/vedette/agent-6400.yaml", 'group: stock\nserver: 127.0.0.1:6400\nsentinels: ["127.0.0.1:26400"]\n')
    host.run("cp /mnt/checkout/systemd/vedette-agent@.service /etc/systemd/system; systemctl start vedette-agent@6400")
    wait_until("the agent pauses writes", lambda: host.attempt("timeout 1 redis-cli -p 6400 SET a 1").returncode == 124)


BEGAN = time.time()
subprocess.run([ROOT / "tests/support/install-packages", "curl", "redis-server", "strace"], check=True)
with SystemdFleet() as fleet:
    first = fleet.hosts[0]
    tracers = [start_tracing(host) for host in fleet.hosts]
    install(fleet)
    persist(master_host(fleet))
    sync_in_full(fleet, master_host(fleet))
    restore(fleet, master_host(fleet))
    fleet.wait_until_healthy()
    first.run("vedette config set mymaster maxmemory 1gb")
    fail_over(fleet)
    assert on_server(first, "SET first1 changed", port=6378) == ["OK"]
    crash_large_server(fleet)
    run_agent(first)
    for host in fleet.hosts:
        host.run("systemctl reload 'vedette-server@*' 'vedette-sentinel@*' 'vedette-proxy@*'")
    start_times = scrape(first)
    for host, tracer in zip(fleet.hosts, tracers, strict=True):
        host.run("systemctl stop 'vedette-*'")
        host.run("kill $(awk '/TracerPid/ { print $2 }' /proc/1/status)")
        tracer.wait()
    found = sorted(set().union(*map(denials, fleet.hosts)))
    assert not found, "the sandbox denies what the daemons use:\n" + "\n".join(found)
    assert all(BEGAN - 5 < started < time.time() + 5 for started in start_times), start_times
