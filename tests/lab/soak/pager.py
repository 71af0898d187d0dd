"""A real Alertmanager, and the pager that it notifies."""

import http.server
import json
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from tests.lab.hosts import wait_until

ADDRESS = "10.0.0.254:9093"
PAGER = ("127.0.0.1", 8000)
# Every alert pages at once. Grouping or a delay would hide a short one.
CONFIGURATION = f"""
route: {{ receiver: pager, group_by: ["..."], group_wait: 0s, group_interval: 1s, repeat_interval: 24h }}
receivers:
  - {{ name: pager, webhook_configs: [{{ url: "http://{PAGER[0]}:{PAGER[1]}/" }}] }}
"""
# These report a single event, and expire after 15 minutes instead of being resolved.
ALARMS = ("DataLossRisk", "SentinelDiskFailed", "FailoverEndForTimeout")
Alert = dict[str, Any]


def describe(alert: Alert) -> str:
    return f"{alert['labels']['alertname']} ({alert['annotations']['summary']})"


def is_problem(alert: Alert) -> bool:
    return alert["labels"]["alertname"].removeprefix("Vedette") not in ALARMS


class Delay(NamedTuple):
    """The seconds from a fault to its first page."""

    taken: float
    promised: float

    @property
    def is_late(self) -> bool:
        return self.taken > self.promised


class Pager:
    def __init__(self, directory: Path, is_expected: Callable[[str], bool]) -> None:
        """Alerts for whose summary `is_expected` holds count neither as pages nor as open."""
        self._is_expected = is_expected
        self._pages: list[Alert] = []
        self._firing: set[str] = set()
        self._alarm_events: set[str] = set()
        self.delays: list[Delay] = []
        self._lock = threading.Lock()
        receive = self._receive

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]:
                    receive(alert)
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        threading.Thread(target=http.server.HTTPServer(PAGER, Handler).serve_forever, daemon=True).start()
        (directory / "alertmanager.yml").write_text(CONFIGURATION)
        options = ["--config.file=alertmanager.yml", "--storage.path=alertmanager", f"--web.listen-address={ADDRESS}"]
        with (directory / "alertmanager.log").open("w") as log:
            subprocess.Popen(["prometheus-alertmanager", *options, "--cluster.listen-address="], cwd=directory, stdout=log, stderr=log)
        wait_until("Alertmanager answers", self._answers)

    def _receive(self, alert: Alert) -> None:
        print(f"pager: {alert['status']} {alert['labels']} {alert['annotations']['summary']}")
        with self._lock:
            if alert["status"] == "firing":
                self._pages += [] if self._is_expected(alert["annotations"]["summary"]) else [alert | {"received_at": time.monotonic()}]
                self._firing.add(alert["fingerprint"])
            else:
                self._firing.discard(alert["fingerprint"])

    def _alerts(self) -> list[Alert]:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{ADDRESS}/api/v2/alerts", timeout=20) as reply:
            return list(json.load(reply))

    def _answers(self) -> bool:
        try:
            self._alerts()
        except OSError:
            return False
        return True

    def has_paged_for_problem(self) -> bool:
        with self._lock:
            return any(map(is_problem, self._pages))

    def time_first_page(self, fault_at: float, promised_s: float) -> None:
        """A late page fails no run, because the promise excepts elections and overloaded sentinels."""
        with self._lock:
            self.delays.append(Delay(next(filter(is_problem, self._pages))["received_at"] - fault_at, promised_s))

    def unfinished(self) -> list[str]:
        """The problems that are open in Alertmanager or on the pager, and the alerts that have yet to reach the pager."""
        alerts = [alert for alert in self._alerts() if not self._is_expected(alert["annotations"]["summary"])]
        with self._lock:
            paged = [alert for alert in self._pages if is_problem(alert) and alert["fingerprint"] in self._firing]
            return [describe(alert) for alert in paged + [it for it in alerts if is_problem(it) or it["fingerprint"] not in self._firing]]

    def take_pages(self) -> list[Alert]:
        """The problems that have paged and the alarms that were raised since the last call."""
        # Alertmanager does not page again for an alarm that still fires.
        alarms = {it["annotations"]["id"]: it for it in self._alerts() if not is_problem(it)}
        new = [alarm for event, alarm in alarms.items() if event not in self._alarm_events]
        self._alarm_events.update(alarms)
        with self._lock:
            pages, self._pages = self._pages, []
        return [*filter(is_problem, pages), *new]
