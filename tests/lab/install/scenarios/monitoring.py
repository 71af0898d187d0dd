"""Prometheus scrapes a fleet from `vedette init --tls` with the documented files, and alerts on a failed save."""

import json
import shutil
import subprocess
import urllib.parse
import urllib.request

from tests.lab.hosts import ROOT, SystemdFleet, wait_until

FILES = ROOT / "docs/monitoring"
REDIS_CLI = """REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) \
    redis-cli -e --tls --cacert /etc/vedette/tls/ca.crt -h {address} {command}"""
# These panels show only problems.
EMPTY_WHEN_HEALTHY = ("Failed persistence and loading", "Failing TLS handshakes")


def query(expression):
    expression = expression.replace("$group", ".*").replace("$__rate_interval", "1m")
    expression = expression.replace("$fleet", "production")
    url = "http://127.0.0.1:9090/api/v1/query?" + urllib.parse.urlencode(
        {"query": expression}
    )
    try:
        with urllib.request.urlopen(url, timeout=10) as response:
            return json.load(response)["data"]["result"]
    except OSError:
        return []


def server_panels():
    for row in json.loads((FILES / "grafana.json").read_text())["panels"]:
        if row["title"] in ("Data servers", "Certificates"):
            assert row["panels"]
            yield from (panel for panel in row["panels"] if panel["title"] not in EMPTY_WHEN_HEALTHY)


with SystemdFleet() as fleet:
    fleet.install("--tls")
    first = fleet.hosts[0]
    first.recipe("docs/monitoring.md", "Prometheus")
    folder = first.home / "prometheus"
    for name in ("prometheus.yml", "vedette.rules.yml"):
        shutil.copy(FILES / name, folder)

    def redis(command):
        return first.run(
            REDIS_CLI.format(address=first.address, command=command), quiet=True
        )

    redis("CONFIG SET maxmemory 1gb stop-writes-on-bgsave-error no")
    prometheus = subprocess.Popen(
        [
            "prometheus",
            "--config.file=prometheus.yml",
            "--log.level=warn",
            "--storage.tsdb.path=data",
            "--web.listen-address=127.0.0.1:9090",
        ],
        cwd=folder,
    )
    try:
        wait_until("three sentinels are scraped", lambda: query("sum(up) == 3"))
        for panel in server_panels():
            expressions = " or ".join(
                f"({target['expr']})" for target in panel["targets"]
            )
            # The hit rate needs lookups.
            wait_until(
                f"{panel['title']} has data",
                lambda e=expressions: redis("GET missing") and query(e),
            )
        assert query("ALERTS") == []

        directory = redis("CONFIG GET dir").split()[1]
        first.run(f"rm -f {directory}/dump.rdb; mkdir -p {directory}/dump.rdb/occupied")
        redis("BGSAVE SCHEDULE")
        wait_until(
            "the alert is pending",
            lambda: query('ALERTS{kind="persistence-failing"}'),
        )
        wait_until(
            "status warns",
            lambda: (
                "The last RDB save of 10.0.0.1:6379"
                in first.attempt("vedette status").stdout
            ),
        )
    finally:
        prometheus.terminate()
        prometheus.wait()
