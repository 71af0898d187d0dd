"""Hosts take turns for a restart: through failures of other hosts, interruptions and a broken unit, and under Ansible."""

import json
import shlex
import subprocess
import time

from tests.lab.hosts import Host, SystemdFleet, blocks, wait_until
from tests.lab.install.rotation import Application, status
from tests.lab.install.steps import (
    PAGE,
    finish,
    leader_host,
    master_host,
    restart_at_once,
    restarting_in_turn,
    start_on,
    unit_times,
)
from tests.lab.programs import install_packages

(RESTART,) = blocks(PAGE, "Restart a host's daemons")
# Several times as long as a host takes to claim a free turn.
WATCH_SECONDS = 8


def refused(host: Host, command: str, exit_status: int, reason: str) -> None:
    result = host.attempt(f"vedette host {command}")
    print(f"{host.name}$ vedette host {command}\n{result.stdout}{result.stderr}", end="")
    assert result.returncode == exit_status and reason in result.stderr


def maintenance(fleet: SystemdFleet) -> set[str]:
    seen = status(fleet)
    replicas = [it for group in seen["groups"] for it in group["replicas"] if it["paused"]]
    return {it["address"] for it in replicas + seen["paused_sentinels"]}


def all_at_once(fleet: SystemdFleet) -> None:
    outputs = restart_at_once(fleet.hosts, RESTART)
    assert sum(output.count("switched over") for output in outputs.values()) == 1
    assert not maintenance(fleet)


def drain_moves_the_leader_and_can_be_repeated(fleet: SystemdFleet) -> None:
    leader = leader_host(fleet)
    other = next(host for host in fleet.hosts if host is not leader)
    for _ in range(2):
        leader.run("vedette host drain")
    assert leader not in (leader_host(fleet), master_host(fleet))
    refused(other, "drain --wait 2", 3, f"it is the turn of {leader.address}")
    refused(other, f"restart {leader.address}", 2, "run the command on")
    assert maintenance(fleet) == {f"{leader.address}:6379", f"{leader.address}:26379"}
    for changed in (True, False):
        assert json.loads(other.run(f"vedette host return {leader.name} --json"))["changed"] == changed


def waiting_hosts_stay_up_after_a_crash(fleet: SystemdFleet) -> None:
    master = master_host(fleet)
    first, crashed, *others = (host for host in reversed(fleet.hosts) if host is not master)
    first.run("vedette host drain")
    waiting = start_on([master, *others], RESTART)
    before = [unit_times(host) for host in waiting]
    crashed.power_off()
    time.sleep(3)
    first.run("vedette host return")
    time.sleep(WATCH_SECONDS)
    assert [unit_times(host) for host in waiting] == before and not maintenance(fleet)
    refused(first, "drain --wait 0", 3, crashed.address)
    with restarting_in_turn(waiting):
        crashed.power_on()
        finish(waiting)

    crashed.power_off()
    time.sleep(3)
    first.run("vedette host restart --allow-degraded")
    crashed.power_on()


def a_broken_unit_stops_the_others_until_the_turn_expires(fleet: SystemdFleet) -> None:
    master = master_host(fleet)
    broken = next(host for host in reversed(fleet.hosts) if host is not master)
    broken.run("echo 'maxmemory much' >> /etc/vedette/server-6379.conf")
    refused(broken, "restart --for 15", 1, "journalctl -u vedette-server@6379")
    refused(master, "restart --wait 0", 3, f"the turn of {broken.address}")
    wait_until("the turn expires", lambda: not maintenance(fleet))
    wait_until("the status names the server", lambda: not master.succeeds("vedette status"))
    refused(master, "restart --wait 0", 3, f"{broken.address}:6379 of mymaster is down")
    broken.run("sed -i '$d' /etc/vedette/server-6379.conf")
    broken.run(RESTART)


def an_interrupted_restart_is_repeated(fleet: SystemdFleet) -> None:
    host = master_host(fleet)
    host.run("(vedette host restart & echo $! > pid; wait) 2>&1 | { grep -m 1 'switched over' && kill -9 $(cat pid); } || true")
    assert maintenance(fleet)
    with restarting_in_turn([host]):
        host.run(RESTART)
    assert not maintenance(fleet)


def a_host_without_its_proxy_has_not_returned(fleet: SystemdFleet) -> None:
    host = fleet.hosts[-1]
    host.run("vedette host drain; systemctl stop vedette-proxy@mymaster")
    refused(host, "return --timeout 2", 1, "vedette-proxy@mymaster.service is not running")
    assert maintenance(fleet)
    host.run("vedette host return --force; systemctl start vedette-proxy@mymaster")
    assert not maintenance(fleet)


def a_host_that_has_just_lost_power_has_not_returned(fleet: SystemdFleet) -> None:
    master = master_host(fleet)
    host = next(host for host in fleet.hosts if host is not master)
    host.run("vedette host drain")
    host.power_off()
    refused(master, f"return {host.address} --timeout 3", 1, "--force")
    host.power_on()
    host.run("vedette host return")


def an_outage_needs_consent(fleet: SystemdFleet) -> None:
    """One host gets a group with a single server."""
    host = fleet.hosts[-1]
    host.run("sed -e 's/port 6379$/port 6380/' -e '/^replicaof /d' /etc/vedette/server-6379.conf > /etc/vedette/server-6380.conf")
    host.run(f"systemctl start vedette-server@6380; vedette group add single {host.address}:6380")
    refused(host, "restart --wait 0", 3, "--allow-outage")
    with restarting_in_turn([host]):
        host.run("vedette host restart --allow-outage")
    host.run("vedette group remove single --yes; systemctl stop vedette-server@6380")


def with_ansible(fleet: SystemdFleet) -> None:
    """A script stands in for ssh, and runs its last argument on the host."""
    folder = fleet.shared / "ansible"
    (folder / "bin").mkdir(parents=True)
    (folder / "bin/vedette").symlink_to(fleet.shared / "vedette")
    (folder / "upgrade.yaml").write_text(blocks("docs/upgrade.md", "With Ansible", "yaml")[0])
    inventory = "[all:vars]\nansible_user=root\nansible_ssh_transfer_method=piped\nansible_remote_tmp=/tmp\n[vedette]\n"
    for host in fleet.hosts:
        ssh = folder / f"ssh-{host.name}"
        ssh.write_text(f'#!/bin/bash\nexec {shlex.join(host.command("")[:-1])} "${{@: -1}}"\n')
        ssh.chmod(0o755)
        inventory += f"{host.address} ansible_ssh_executable={ssh}\n"
    (folder / "inventory").write_text(inventory)
    playbook = ["env", "LC_ALL=C.UTF-8", f"HOME={folder}", "ansible-playbook", "--inventory", "inventory", "upgrade.yaml"]
    with restarting_in_turn(fleet.hosts):
        result = subprocess.run(playbook, cwd=folder, input="", capture_output=True, text=True, timeout=600, check=False)
        print(result.stdout + result.stderr)
        assert result.returncode == 0


install_packages("ansible-core")
with SystemdFleet(count=5) as five_hosts:
    five_hosts.install("--tls --proxy")
    with Application(five_hosts) as application:
        for case in (
            all_at_once,
            drain_moves_the_leader_and_can_be_repeated,
            waiting_hosts_stay_up_after_a_crash,
            a_broken_unit_stops_the_others_until_the_turn_expires,
            an_interrupted_restart_is_repeated,
            a_host_without_its_proxy_has_not_returned,
            a_host_that_has_just_lost_power_has_not_returned,
            with_ansible,
            an_outage_needs_consent,
        ):
            print(f"== {case.__name__}")
            # A switchover closes the connections to the old master.
            with application.outage():
                case(five_hosts)
