"""Adds the webhooks and the hook of docs/alerts.md, and the scheduled drill of docs/drills.md, to an installed fleet."""

import json
import re
import textwrap
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from tests.lab.hosts import ROOT, SystemdFleet, blocks, wait_until

PAGE = "docs/alerts.md"
RECEIVER = "http://10.0.0.254:8000"
# Prints what the page says about the sandbox.
HOOK = """#!/bin/sh
cd /var/lib/vedette/sentinel-*/ || exit
try() { if "$@" > /dev/null 2>&1; then echo yes; else echo no; fi; }
{
    id -un
    echo "secrets $(try cat /etc/vedette/secrets/data.pass)"
    echo "home $(try ls /home)"
    echo "tmp $(try touch /tmp/file /var/tmp/file)"
    echo "disk $(try touch /var/lib/open/file)"
    echo "added $(try touch /var/lib/added/file)"
    echo "ip $(try ip address)"
    grep NoNewPrivs /proc/self/status | tr -d '\t'
} > report.partial
mv report.partial report
"""
requests = []


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        requests.append((self.path, self.rfile.read(int(self.headers["Content-Length"])).decode()))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")


def yaml_blocks(page):
    found = re.findall(r"^ *```yaml\n(.*?)^ *```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for block in found]


def configuration():
    """The blocks of both pages, with the test's receiver and a schedule that is due soon."""
    *webhooks, hooks = yaml_blocks(PAGE)
    (drills,) = yaml_blocks("docs/drills.md")
    entries = "".join(block.removeprefix("webhooks:\n") for block in webhooks)
    entries = re.sub(r"url: https?://[^/]+", f"url: {RECEIVER}", entries)
    entries += f'  - {{ name: skipped, url: "{RECEIVER}/skipped", events: ["-drill-skipped"] }}\n'
    # The gap depends on the machine's load.
    drills = re.sub(r" *slo-gap-ms: .*\n", "", drills)
    return f"webhooks:\n{entries}{hooks}" + re.sub(r'schedule: ".*"', 'schedule: "*/10 * * * * *"', drills)


def received(path, *texts):
    """The bodies that were sent to `path` and contain all `texts`."""
    return [body for sent, body in requests if sent == path and all(text in body for text in texts)]


with SystemdFleet() as fleet:
    threading.Thread(target=ThreadingTCPServer(("10.0.0.254", 8000), Receiver).serve_forever, daemon=True).start()
    fleet.install("--tls")
    first = fleet.hosts[0]
    for host in fleet.hosts:
        host.write("slack.url", f"{RECEIVER}/slack\n")
        host.write("heartbeat.url", f"{RECEIVER}/heartbeat\n")
        host.write("pagerduty.key", "0123456789abcdef0123456789abcdef\n")
        for heading in ("Slack", "PagerDuty", "Heartbeat"):
            host.recipe(PAGE, heading)
        host.write("/usr/local/bin/update-dns", HOOK)
        host.run("chmod 755 /usr/local/bin/update-dns; install -d -m 770 -g vedette /var/lib/open /var/lib/added")
        host.write("/etc/systemd/system/vedette-sentinel@.service.d/added.conf", "[Service]\nReadWritePaths=/var/lib/added\n")
        host.run("systemctl daemon-reload")
        host.run(f"cat >> /etc/vedette/sentinel-{host.number}.yaml", stdin=configuration())
        host.run(blocks(PAGE, "Add a webhook")[0].replace("1", str(host.number)))
        wait_until("every sentinel is up", lambda: first.attempt("vedette peer list").stdout.count(" up ") == 3)

    for name in ("chat", "pager", "alertmanager"):
        assert first.run(f"vedette webhooks test {name}").count(": delivered") == 4
    wait_until("a heartbeat arrives", lambda: received("/heartbeat"))

    wait_until("the scheduled drill passes", lambda: "passed" in first.attempt("vedette drill list").stdout)
    wait_until("the cool-down skips the next one", lambda: received("/skipped", "-drill-skipped"))

    read_report = "cat /var/lib/vedette/sentinel-*/report"
    leader = wait_until("the hook has run", lambda: next((h for h in fleet.hosts if h.succeeds(read_report)), None))
    expected = ["secrets yes", "home no", "tmp yes", "disk no", "added yes", "ip no", "NoNewPrivs:1"]
    assert leader.run(read_report).splitlines() == [f"vedette-sentinel-{leader.number}", *expected]

    fleet.wait_until_healthy()
    master = json.loads(first.run("vedette status --json", quiet=True))["groups"][0]["master"]["address"]
    replica = next(host for host in fleet.hosts if host.address != master.split(":")[0])
    replica.run("systemctl stop vedette-server@6379")
    for path in ("/slack", "/v2/enqueue", "/api/v2/alerts"):
        wait_until(f"{path} is told of the replica", lambda p=path: received(p, "replica-away"))
    replica.run("systemctl start vedette-server@6379")
    key = json.loads(received("/v2/enqueue", "replica-away")[-1])["dedup_key"]
    wait_until("the pager's incident is resolved", lambda: received("/v2/enqueue", key, '"resolve"'))
