"""Upgrades from a release that is held below level 10, and returns to it after the level has risen."""

import json
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from tests.lab.network import PORTS
from tests.lab.upgrade.fleet import UpgradeFleet, webhook_settings
from tests.lab.upgrade.node import HOST, Node, check
from tests.lab.upgrade.rollback import Rollback

LOWEST_LEVEL = 10
SYNC_DURABILITY_LEVEL = 7
SHARED_USERS_LEVEL = 8


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.server.events.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(HTTPStatus.OK)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class WebhookFleet(UpgradeFleet):
    """Its files ask for synchronous durability, which the log can hold only from level 7."""

    def __init__(self, directory: Path, bundled: bool) -> None:
        self.webhook_port = next(PORTS)
        super().__init__(directory, bundled)

    def monitored(self) -> dict:
        masters = [group | {"durability": "sync"} for group in super().monitored()["masters"]]
        return {"masters": masters} | webhook_settings(self.webhook_port, "+switch-master")

    def set_level_max(self, level: int | None) -> None:
        """Takes effect when a sentinel starts."""
        for sentinel in self.sentinels:
            config = sentinel.arguments[-1]
            settings = json.loads(config.read_text()) | {"feature-level-max": level}
            config.write_text(json.dumps({key: value for key, value in settings.items() if value is not None}))


class Held(Rollback):
    fleet_type = WebhookFleet
    level: int
    # Whether the files keep `feature-level-max` throughout, as they do with Helm's --reuse-values.
    keeps_level_max: bool

    def run(self) -> None:
        with HTTPServer((HOST, self.fleet.webhook_port), Receiver) as self.receiver:
            self.receiver.events = []
            threading.Thread(target=self.receiver.serve_forever, daemon=True).start()
            try:
                super().run()
            finally:
                self.receiver.shutdown()

    def set_up(self) -> None:
        self.fleet.set_level_max(self.level)
        # The status shows that limit as a hold too.
        self.held = True
        super().set_up()
        self.hold()
        if not self.keeps_level_max:
            self.fleet.set_level_max(None)

    def first_level(self) -> int:
        self.wait_for_level(self.level)
        return self.level

    def wait_for_level(self, level: int) -> None:
        fleet = self.fleet
        fleet.wait_for(f"level {level}", lambda: all(fleet.feature_level(node) == level for node in fleet.sentinels))

    def shares_users(self) -> bool:
        return self.old_level >= SHARED_USERS_LEVEL

    def steps(self) -> None:
        fleet = self.fleet
        leader = fleet.wait_for_leader(fleet.sentinels)
        for follower in fleet.sentinels:
            if follower is not leader:
                self.upgrade(follower)
        print(f"  fail over under an old leader at level {self.level}")
        check(self.crash_master() == {leader}, "the old leader lost its role")
        self.verify_problems_of(leader)
        self.verify_durability()

        print(f"  elect a new leader, which raises the level to {LOWEST_LEVEL} and keeps the hold")
        self.old_level = LOWEST_LEVEL
        self.fail_over_under(self.new, "a new")
        self.verify_durability()
        self.upgrade(leader)
        self.restart_groups(self.new)

        print("  go back")
        self.restart_groups(self.old)
        for sentinel in fleet.sentinels:
            self.restart(sentinel, self.old)
        self.crash_master()
        self.wait_for_level(LOWEST_LEVEL)
        self.verify_durability()

        self.restart_all(self.new)
        self.verify_logs()
        self.confirm()

    def crash_master(self) -> set:
        """Each failover must reach the webhook."""
        self.receiver.events.clear()
        leaders = super().crash_master()
        address = f"{HOST}:{self.master().port}"
        self.fleet.wait_for("the webhook", lambda: any(event["instance"] == address for event in self.receiver.events))
        return leaders

    def verify_problems_of(self, leader: Node) -> None:
        """A new follower must not miss reports that the old leader does not send at this level."""
        fleet = self.fleet

        def serious(sentinel: Node) -> set[str]:
            problems = fleet.status(sentinel).get("problems", [])
            return {problem["key"] for problem in problems if problem["severity"] != "notice"}

        fleet.wait_for("the leader's problems", lambda: all(serious(node) == serious(leader) for node in fleet.sentinels))

    def verify_durability(self) -> None:
        fleet = self.fleet
        fleet.wait_for("a synchronous master", lambda: self.master().info().get("vedette_durability") == "sync")

        def is_replicated(sentinel: Node) -> bool:
            files = fleet.status(sentinel)["config_files"]
            return all(difference["key"] != "durability" for file in files for difference in file["differences"])

        expected = self.old_level >= SYNC_DURABILITY_LEVEL
        fleet.wait_for("the durability in the log", lambda: all(is_replicated(it) == expected for it in fleet.sentinels))


class HeldAt9(Held):
    level = 9
    keeps_level_max = True


class HeldAt5(Held):
    level = 5
    keeps_level_max = False
