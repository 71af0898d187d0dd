"""Mixes processes of a release that is too old with new ones. They refuse each other, and nothing is lost."""

from tests.lab.upgrade.fleet import GROUP
from tests.lab.upgrade.node import HOST, Node, check
from tests.lab.upgrade.scenarios import SWITCHOVER_TIMEOUT, Upgrade

# Version 0.3.0.
REFUSED_RELEASE = "5c745eb9"
BOTH_WAYS = ("upgrade every process to 0.4.0", "stop every process")


def names_both_ways(text: str) -> bool:
    return all(way in text for way in BOTH_WAYS)


class Refusal(Upgrade):
    def steps(self) -> None:
        self.refuse_hold()
        self.meet_new_sentinel()
        self.meet_old_server()

    def refuse_hold(self) -> None:
        print("  the new command line refuses the old fleet")
        for command in (("upgrade", "hold"), ("status",)):
            result = self.cli(*command, status=None)
            check(result.returncode != 0 and names_both_ways(result.stderr), f"{command}: {result}")

    def meet_new_sentinel(self) -> None:
        fleet = self.fleet
        # The scenario asks the first sentinel for the master.
        *majority, newcomer = fleet.sentinels
        print(f"  restart {newcomer.name} with the new version")
        newcomer.stop()
        newcomer.start(self.new)
        fleet.wait_for("the refusal in its log", lambda: names_both_ways(newcomer.log.read_text(errors="replace")))
        fleet.wait_for("the refusal in its status", lambda: names_both_ways(str(fleet.status(newcomer)["problems"])))
        fleet.wait_for_leader(majority)
        self.writers[0].verify_progress()

        master = fleet.master(GROUP)
        print(f"  kill the master, {master.name}; the old majority fails over")
        master.kill()
        fleet.wait_for("a new master", lambda: fleet.master(GROUP) is not master)
        master.start(self.old)
        self.writers[0].verify_progress()
        check(not fleet.status(newcomer)["fresh"], "the new sentinel has joined the old ones")
        # Its files must still be those of the old release.
        self.restart(newcomer, self.old)

    def meet_old_server(self) -> None:
        fleet, master = self.fleet, self.fleet.master(GROUP)
        forgotten = next(server for server in fleet.data if server is not master)
        print(f"  stop everything, start the new version except on {forgotten.name}")
        fleet.stop_all()
        for node in fleet.data + fleet.sentinels:
            node.start(self.old if node is forgotten else self.new)
        problem = fleet.wait_for("a problem for the old server", lambda: self.version_problem(forgotten))
        check(problem["severity"] == "critical" and names_both_ways(str(problem)), f"the problem is {problem}")
        self.writers[0].verify_progress()

        print("  the old server is never promoted")
        refusal = self.cli("failover", GROUP, "--to", f"{HOST}:{forgotten.port}", *SWITCHOVER_TIMEOUT, status=None)
        check(refusal.returncode != 0 and "0.4.0" in refusal.stdout + refusal.stderr, f"the switchover gave {refusal}")
        master = fleet.master(GROUP)
        check(master is not forgotten, "the old server is the master")
        fleet.wait_for("the replicas", lambda: master.info()["connected_slaves"] == "2")
        master.kill()
        fleet.wait_for("a new master", lambda: fleet.master(GROUP) is not master)
        check(fleet.master(GROUP) is not forgotten, "the failover promoted the old server")
        master.start(self.new)
        self.writers[0].verify_progress()

        self.upgrade(forgotten)
        fleet.wait_for("the end of the problem", lambda: not self.version_problem(forgotten))

    def version_problem(self, server: Node) -> dict | None:
        problems = self.fleet.status(self.fleet.sentinels[0]).get("problems", [])
        address = f"{HOST}:{server.port}"
        return next((it for it in problems if it["kind"] == "server-version" and address in str(it)), None)
