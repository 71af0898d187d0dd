"""Runs `vedette host` and the steps that it prints, and checks the fleet afterwards."""

import contextlib
import itertools
import json
import subprocess
import time

from tests.lab.hosts import blocks, wait_until
from tests.lab.install.rotation import HOSTS, status

PAGE = "docs/hosts.md"


def printed(output, start):
    (line,) = [line.strip() for line in output.splitlines() if line.strip().startswith(start)]
    return line


def set_members(fleet, hosts):
    """Also gives the application the current hosts."""
    fleet.hosts = hosts
    HOSTS[:] = [host.address for host in hosts]


def install(fleet, operator, output, new):
    """Follows the output of `vedette host add` or `replace`, and returns that of the install script."""
    operator.run(printed(output, "scp "))
    result = new.run(printed(output, "sudo ./"), seconds=400)
    set_members(fleet, [*fleet.hosts, new])
    return result


def dismiss(fleet, output, old):
    """Follows the output of a command that has retired a running host."""
    set_members(fleet, [host for host in fleet.hosts if host is not old])
    old.run(printed(output, "sudo systemctl disable"))
    assert not old.run("systemctl list-units --no-legend --state active 'vedette-*'", quiet=True)


def cut_power(fleet, old):
    set_members(fleet, [host for host in fleet.hosts if host is not old])
    old.power_off()


def reboot(fleet, start_servers_when):
    """Cuts the power of all hosts. The servers start once a condition holds for the status of every group."""
    for host in fleet.hosts:
        host.power_off()
    for host in fleet.hosts:
        host.reconnect()
        host.run("cd /etc/systemd/system/multi-user.target.wants; systemctl start vedette-sentinel@*", quiet=True)
    wait_until("the sentinels miss the servers", lambda: all(map(start_servers_when, status(fleet)["groups"])))
    for host in fleet.hosts:
        host.power_on()


def host_at(fleet, address):
    name = address.split(":")[0]
    return next((host for host in fleet.hosts if name in (host.address, host.name)), None)


def master_host(fleet):
    return host_at(fleet, status(fleet)["groups"][0]["master"]["address"])


def peers(fleet):
    return json.loads(fleet.hosts[0].run("vedette peer list --json", quiet=True))


def leader_host(fleet):
    return host_at(fleet, next(peer["address"] for peer in peers(fleet) if peer["leader"]))


def on_server(host, command, port=6379):
    login = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass)"
    return host.run(f"{login} redis-cli -e --tls --cacert /etc/vedette/tls/ca.crt -p {port} {command}", quiet=True).split()


def assert_refused(host, command, reason):
    result = host.attempt(f"vedette host {command}")
    print(f"{host.name}$ vedette host {command}\n{result.stdout}{result.stderr}", end="")
    assert result.returncode != 0 and reason in result.stderr


def assert_settled(fleet, voters, expected=()):
    """Every host sees exactly the current hosts, all in sync, and lists only the `expected` kinds of problem."""

    def is_settled(host):
        seen = json.loads(host.attempt("vedette status --json").stdout)
        return all(problem["kind"] in expected for problem in seen["problems"]) and all(
            {host_at(fleet, server["address"]) for server in [group["master"], *group["replicas"]]} == set(fleet.hosts)
            and len(group["sync_set"]) == len(fleet.hosts) - 1
            and group["quorum"] == voters // 2 + 1
            for group in seen["groups"]
        )

    try:
        wait_until("no problem is listed", lambda: all(map(is_settled, fleet.hosts)))
    finally:
        fleet.hosts[0].run("vedette status --verbose || true")
    assert {host_at(fleet, peer["address"]) for peer in peers(fleet)} == set(fleet.hosts)
    assert sum(peer["state"] == "voter" for peer in peers(fleet)) == voters
    for host in fleet.hosts:
        assert "not compared" not in host.run("vedette config diff 2>&1", quiet=True)
        reports = json.loads(host.run("vedette check --json /etc/vedette/*.conf /etc/vedette/*.yaml", quiet=True))
        assert not any(report["warnings"] for report in reports), reports


def unit_times(host):
    """When the first of the host's daemons last began to stop, and when the last one was ready, on the clock that all hosts share."""
    fields = "--property ActiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic"
    lines = host.run(f"systemctl show {fields} 'vedette-*.service'", quiet=True).split()
    exits, enters = ([int(line.split("=")[1]) for line in lines if word in line] for word in ("Exit", "Enter"))
    return min(exits), max(enters)


def start_on(hosts, script):
    return {host: subprocess.Popen(host.command(script), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) for host in hosts}


def finish(running):
    """Waits for the commands of `start_on`, which must succeed, and returns their output."""
    outputs = {host: process.communicate(timeout=600)[0] for host, process in running.items()}
    for host, output in outputs.items():
        print(f"--- {host.name}\n{output}", end="")
    assert [process.returncode for process in running.values()] == [0] * len(running)
    return outputs


@contextlib.contextmanager
def restarting_in_turn(hosts):
    """Fails unless every daemon of these hosts restarts within the block, and no two hosts do so together."""
    began = time.monotonic() * 1e6
    yield
    times = sorted(map(unit_times, hosts))
    assert times[0][0] > began, "a daemon was not restarted"
    assert all(ready < stop for (_, ready), (stop, _) in itertools.pairwise(times)), f"two hosts were down together: {times}"


def restart_at_once(hosts, script):
    with restarting_in_turn(hosts):
        return finish(start_on(hosts, script))


def reboot_in_turn(hosts, power_cycle):
    """Drains all hosts at once, and reboots each when it has the turn. `power_cycle` gets the host and the manual's command."""
    drain, restart, give_back = blocks(PAGE, "Reboot or patch a host")
    waiting = start_on(hosts, drain)
    with restarting_in_turn(hosts):
        while waiting:
            (host,) = wait_until("a host is drained", lambda: [it for it in waiting if waiting[it].poll() is not None])
            finish({host: waiting.pop(host)})
            power_cycle(host, restart)
            assert all(process.poll() is None for process in waiting.values()), "another host did not wait"
            host.run(give_back)
