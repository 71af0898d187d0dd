"""Follows the routine procedures of the manual while an application writes, and checks that they page nobody.

The pagers have default settings. As a control, the unplanned loss of a host must page once and be resolved once.
A restart must take less time than an alert waits, so this is not among the scenarios that share the machine with others.
"""

import contextlib
import http.server
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from datetime import datetime
from pathlib import Path

from tests.lab.hosts import SystemdFleet, blocks, wait_until
from tests.lab.install import rotation
from tests.lab.install.rotation import Application, status
from tests.lab.install.steps import master_host, reboot_in_turn, restart_at_once
from tests.lab.programs import TARGET, released_binary
from tests.lab.soak.application import Application as Workers
from tests.lab.soak.bundled import read_logins
from tests.lab.soak.deployment import Site

RECEIVER = "http://10.0.0.254:8000"
WEBHOOKS = f"""webhooks:
  - {{ name: pager, format: pagerduty, url: "{RECEIVER}/pagerduty", key-file: /etc/vedette/secrets/pagerduty.key }}
  - {{ name: alertmanager, format: alertmanager, url: "{RECEIVER}/alertmanager" }}
"""
UPGRADE = "docs/upgrade.md"
# An alert is due within down-after plus 10 s.
DUE_SECONDS = 16


class Receiver(http.server.ThreadingHTTPServer):
    """Keeps alerts open as PagerDuty and Alertmanager do. `opened` and `resolved` list only changes of state."""

    def __init__(self):
        super().__init__(("10.0.0.254", 8000), Handler)
        self.lock = threading.Lock()
        self.firing, self.opened, self.resolved, self.chat = set(), [], [], []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def receive(self, path, body):
        if path == "/slack":
            print(f"chat: {body['text']}")
            self.chat.append(body["text"])
        elif path == "/pagerduty":
            self.update(path, body["dedup_key"], body["event_action"] == "trigger", body.get("payload", {}).get("summary"))
        else:
            for alert in body:
                is_firing = datetime.fromisoformat(alert["endsAt"]).timestamp() > time.time()
                self.update(path, json.dumps(alert["labels"], sort_keys=True), is_firing, alert["annotations"]["summary"])

    def update(self, path, key, is_firing, summary):
        if is_firing and key not in self.firing:
            print(f"{path} opens {key}: {summary}")
            self.firing.add(key)
            self.opened.append((path, summary))
        elif not is_firing and key in self.firing:
            print(f"{path} resolves {key}")
            self.firing.remove(key)
            self.resolved.append(path)

    def assert_quiet(self, procedure):
        time.sleep(DUE_SECONDS)
        assert not self.opened, f"{procedure} paged: {self.opened}"
        print(f"ok: {procedure} paged nobody")

    def assert_paged_once(self, text):
        """Waits until everything is resolved, and then forgets the alert."""
        wait_until("the alerts are resolved", lambda: not self.firing)
        time.sleep(DUE_SECONDS)
        assert sorted(path for path, _ in self.opened) == sorted(self.resolved) == ["/alertmanager", "/pagerduty"], self.opened
        assert all(text in summary for _, summary in self.opened), self.opened
        self.opened.clear()
        self.resolved.clear()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.lock:
            self.server.receive(self.path, body)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def installed(options, program=None, count=3):
    """A fleet with both pagers, and their receiver. `program` replaces today's."""
    with SystemdFleet(count, binary=False) as fleet, Receiver() as receiver:
        shutil.copy(program or fleet.shared / "vedette", fleet.shared / "initial")
        for host in fleet.hosts:
            host.run("install -m 755 /mnt/shared/initial /usr/bin/vedette", quiet=True)
        first = fleet.hosts[0]
        first.run(f"vedette init {options}", quiet=True)
        for host in fleet.hosts:
            folder = shutil.copytree(first.home / "vedette-fleet" / host.address, host.home / host.address)
            with (folder / f"sentinel-{host.number}.yaml").open("a") as file:
                file.write(WEBHOOKS)
            host.write("pagerduty.key", "0123456789abcdef0123456789abcdef\n")
            host.run("groupadd --system vedette; install -d -m 750 -g vedette /etc/vedette/secrets", quiet=True)
            host.recipe("docs/alerts.md", "PagerDuty")
        installs = [subprocess.Popen(h.command(f"./{h.address}/install"), stdout=subprocess.DEVNULL) for h in fleet.hosts]
        assert [install.wait() for install in installs] == [0] * count
        fleet.wait_until_healthy()
        # A slow installation may alert, but it is not routine work.
        wait_until("no alert is open", lambda: not receiver.firing)
        receiver.opened.clear()
        receiver.resolved.clear()
        yield fleet, receiver
        receiver.shutdown()


@contextlib.contextmanager
def working(fleet, name, cluster=None):
    """Runs real job workers, and fails if one exits or hangs, or if an acknowledged job does not run."""
    site, logs = Site(fleet), Path(TARGET, "install", "routine-work", name)
    site.logins = read_logins(site.operator)
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    workers = Workers(site, logs, str(fleet.shared / "vedette"), cluster)
    yield
    failures = workers.failures(may_close_connections=False, refusals=())
    assert not failures, f"{failures}; the logs are in {logs}"
    # BullMQ needs up to a minute to recover a job whose reply was lost.
    wait_until("every acknowledged job has run", lambda: all(all(runs.values()) for runs in workers.runs().values()), seconds=120)
    for library, runs in workers.runs().items():
        print(f"ok: {library} ran all {len(runs)} jobs, {sum(count > 1 for count in runs.values())} of them again, and no worker exited")
    workers.stop_workers()


def upgrade(fleet, application):
    """Also takes the way back once."""
    hold, _, restart, check, confirm = blocks(UPGRADE, "Rolling upgrade")
    keep, restart_old = blocks(UPGRADE, "Undo an upgrade")

    def move_to(program, script):
        for host in fleet.hosts:
            host.run(f"install -m 755 /mnt/shared/{program} /usr/bin/vedette; vedette check /etc/vedette/*.yaml")
        # All hosts share one disk, on which these large files would delay the sentinels' commits.
        os.sync()
        # A switchover closes the connections to the old master.
        with application.outage():
            restart_at_once(fleet.hosts, script)

    first = fleet.hosts[0]
    first.run(hold)
    move_to("vedette", restart)
    for host in fleet.hosts:
        host.run(keep)
    move_to("initial", restart_old)
    assert status(fleet)["version"] == "0.4.0"
    move_to("vedette", restart)
    assert "0.4.0" not in first.run(check + confirm)


def add_chat(fleet):
    entry = blocks("docs/alerts.md", "Slack", "yaml")[0].removeprefix("webhooks:\n")
    for host in fleet.hosts:
        host.write("slack.url", f"{RECEIVER}/slack\n")
        host.recipe("docs/alerts.md", "Slack")
        host.run(f"cat >> /etc/vedette/sentinel-{host.number}.yaml", stdin=entry)
        host.run(blocks("docs/alerts.md", "Add a webhook")[0].replace("1", str(host.number)))
        wait_until("every sentinel is up", lambda h=host: h.attempt("vedette peer list").stdout.count(" up ") == 3)
        # An operator takes a while to get to the next host.
        time.sleep(DUE_SECONDS / 2)
    assert "delivered" in fleet.hosts[0].run("vedette webhooks test chat")


def rotate(fleet, application):
    first = fleet.hosts[0]
    for name in ("data", "sentinel"):
        heading = f"Changing the {name} password"
        first.recipe(rotation.PAGE, heading, 0)
        application.on_each_host(heading, 1)
        application.on_each_host(heading, 2)
        application.configure(**{f"{name}_password": first.read(f"{name}.new").strip()})
        application.on_each_host(heading, 3)
    rotation.change_cluster_secret(fleet, application)
    first.recipe(rotation.PAGE, "Renewing certificates", 0)
    application.on_each_host("Renewing certificates", 1)


def power_cycle(host, step):
    # A sandbox cannot reboot. This stops and starts the same units, and takes the host off the network in between.
    assert step == "sudo systemctl reboot\n"
    host.run("systemctl stop 'vedette-*'")
    host.power_off()
    time.sleep(DUE_SECONDS)
    host.power_on()


def reboot_all(fleet, application):
    with application.outage():
        reboot_in_turn(fleet.hosts, power_cycle)


def lose(fleet, receiver, application, host):
    receiver.chat.clear()
    with application.outage():
        host.power_off()
        wait_until("both pagers have an alert", lambda: len(receiver.firing) >= 2)
        time.sleep(DUE_SECONDS)
        host.power_on()
    receiver.assert_paged_once(f"Clients can write. Host {host.address} is down")
    fleet.wait_until_healthy()


def three_hosts():
    with installed("--hosts 10.0.0.1,10.0.0.2,10.0.0.3 --tls", released_binary()) as (fleet, receiver), Application(fleet) as application:
        upgrade(fleet, application)
        receiver.assert_quiet("the upgrade")
        add_chat(fleet)
        receiver.assert_quiet("a new webhook")
        rotate(fleet, application)
        receiver.assert_quiet("the rotations")
        with application.outage():
            # The upgrade has just moved the master.
            fleet.hosts[0].run("vedette drill planned mymaster --live --yes --cool-down 0")
        receiver.assert_quiet("a planned drill")
        reboot_all(fleet, application)
        receiver.assert_quiet("a reboot of each host")

        master = master_host(fleet)
        lose(fleet, receiver, application, master)
        # The master was cut off before it stopped, so it may return with writes that need a look of their own.
        failover, lost, back = (text for text in receiver.chat if "divergent writes" not in text)
        assert all(text.startswith("[mymaster@10.0.0.1] ") for text in receiver.chat), receiver.chat
        assert "took over" in failover and f"Host {master.address} is down" in lost, receiver.chat
        assert f"Host {master.address} is up" in back, receiver.chat


def two_hosts_and_a_witness():
    options = "--hosts 10.0.0.1,10.0.0.2 --witness 10.0.0.3 --durability sync --when-degraded continue --proxy"
    with installed(options, released_binary()) as (fleet, receiver), Application(fleet) as application:
        data_hosts = fleet.hosts[:2]
        upgrade(fleet, application)
        receiver.assert_quiet("the upgrade")
        reboot_all(fleet, application)
        receiver.assert_quiet("a reboot of each host")
        master = master_host(fleet)
        lose(fleet, receiver, application, next(host for host in data_hosts if host is not master))

        with application.outage():
            for host in fleet.hosts:
                if host is not master:
                    host.power_off()
            wait_until("both pagers have an alert", lambda: len(receiver.firing) >= 2)
            assert all("Clients cannot write to mymaster" in summary for _, summary in receiver.opened), receiver.opened
            for host in fleet.hosts:
                host.power_on()
        wait_until("the alerts are resolved", lambda: not receiver.firing)


def cluster_with_an_archive():
    options = "--hosts 10.0.0.1,10.0.0.2,10.0.0.3 --tls --shards 3 --archive file:///mnt/shared/archive"
    with installed(options, released_binary()) as (fleet, receiver), Application(fleet, is_cluster=True) as application:
        with working(fleet, "cluster-workers", "mycluster"):
            upgrade(fleet, application)
            receiver.assert_quiet("the upgrade")
            reboot_all(fleet, application)
            receiver.assert_quiet("a reboot of each host")
        lose(fleet, receiver, application, fleet.hosts[2])


def two_sites_and_a_witness():
    zones = "10.0.0.1=a,10.0.0.2=b,10.0.0.3=far,10.0.0.4=c"
    options = f"--hosts 10.0.0.1,10.0.0.2,10.0.0.3 --witness 10.0.0.4 --tls --standby-zone far --zone {zones}"
    with installed(options, released_binary(), count=4) as (fleet, receiver), Application(fleet) as application:
        with working(fleet, "two-sites-workers"):
            upgrade(fleet, application)
            receiver.assert_quiet("the upgrade")
            reboot_all(fleet, application)
            receiver.assert_quiet("a reboot of each host")
        assert master_host(fleet) in fleet.hosts[:2]


def alerts_of_the_last_release_are_resolved():
    with installed("--hosts 10.0.0.1,10.0.0.2,10.0.0.3", released_binary()) as (fleet, receiver):
        *others, lost = fleet.hosts
        lost.power_off()
        wait_until("both pagers have an alert", lambda: len(receiver.firing) == 2)
        for host in fleet.hosts:
            host.install_binary()
        for host in others:
            host.run("systemctl restart 'vedette-sentinel@*'")
        time.sleep(DUE_SECONDS + 5)
        lost.power_on()
        fleet.wait_until_healthy()
        wait_until("the alerts are resolved", lambda: not receiver.firing)
        assert len(receiver.opened) == 2, receiver.opened


CASES = {
    case.__name__: case
    for case in (three_hosts, two_hosts_and_a_witness, cluster_with_an_archive, two_sites_and_a_witness, alerts_of_the_last_release_are_resolved)
}

if __name__ == "__main__":
    CASES[sys.argv[1]]()
