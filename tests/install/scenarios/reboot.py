"""Follows "Reboot or patch a host" in docs/hosts.md on every host, while an application writes and a pager listens."""

import http.server
import json
import threading
import time

from harness import Fleet, blocks, wait_until
from hosts import PAGE, master_host
from rotation import Application, status

WEBHOOK = 'webhooks: [{name: pager, format: alertmanager, url: "http://10.0.0.254:8000/"}]'
STEPS = blocks(PAGE, "Reboot or patch a host")
alerts = []


class Pager(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        received = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        # Sentinels also resolve alerts that were never open.
        alerts.extend(a["annotations"] for a in received if a["annotations"]["event"] != "-problem")
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


def expected(host):
    return f"sentinel-down/{host.number}"


def add_pager():
    for host in fleet.hosts:
        host.run(f"echo '{WEBHOOK}' >> /etc/vedette/sentinel-{host.number}.yaml", quiet=True)
    # One at a time, the restarts would raise alerts of their own.
    for verb in ("stop", "start"):
        for host in fleet.hosts:
            host.run(f"systemctl {verb} vedette-sentinel@{host.number}", quiet=True)
    fleet.wait_until_healthy()


def reboot_by_the_manual(host):
    forecast, switch_over, pause, reboot, catch_up, resume, check = (s.replace("10.0.0.1", host.address) for s in STEPS)
    host.run(forecast)
    if master_host(fleet) is host:
        # A switchover closes the connections to the old master.
        with application.outage():
            wait_until("the switchover is not rolled back", lambda: host.succeeds(switch_over))
    host.run(pause)

    # A sandbox cannot reboot. This stops and starts the same units.
    assert reboot == "sudo systemctl reboot\n"
    host.run("systemctl stop 'vedette-*'")
    wait_until("the pager gets an alert", lambda: any(alert.get("problem") == expected(host) for alert in alerts))
    # An alert about the server would follow within this time.
    time.sleep(10)
    application.check()
    host.power_on()

    host.run(catch_up)
    host.run(resume)
    assert "Healthy" in host.run(check)
    application.check()


with Fleet() as fleet:
    pager = http.server.ThreadingHTTPServer(("10.0.0.254", 8000), Pager)
    threading.Thread(target=pager.serve_forever, daemon=True).start()
    fleet.install("--tls")
    add_pager()
    with Application(fleet) as application:
        for host in fleet.hosts:
            reboot_by_the_manual(host)
    assert not status(fleet)["problems"]
    assert {alert.get("problem") for alert in alerts} == set(map(expected, fleet.hosts)), alerts
