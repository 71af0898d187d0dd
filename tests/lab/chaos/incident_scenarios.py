"""The incidents that `incidents` plays, each with the waits and losses that Vedette's guarantees allow in it."""

import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.lab.chaos.default_fleet import DefaultFleet
from tests.lab.chaos.fleets import DOWN_AFTER_MS
from tests.lab.fleet import DATA_PORT, GROUP, PASSWORD, info
from tests.lab.resp import ask, wait_for

ANTI_FLAP_FAILOVERS = 3
ANTI_FLAP_DELAY_S = 30
BOOT_S = 3
REJOIN_WITHIN_S = 60

# Returns when the group accepts writes, after the operator's steps if the deadline passes first.
AwaitWrites = Callable[[], None]


@dataclass(frozen=True)
class Incident:
    description: str
    play: Callable[[DefaultFleet, AwaitWrites], None]
    mode: str = "async"
    # Whether Vedette supervises stock servers instead of bundled ones.
    stock: bool = False
    clients_use_wait: bool = True
    # Runs before the clients start.
    prepare: Callable[[DefaultFleet], None] | None = None
    # The confirmed write that a failover could lose, and where it could be. Without one, Vedette must not wait.
    at_stake: str = ""
    # Why Vedette may lose a confirmed write without a forced failover.
    allowed_loss: str = ""
    # A documented delay of Vedette's automatic failover, which extends the deadline.
    delay_s: int = 0


def await_replicas(fleet: DefaultFleet) -> None:
    wait_for("both replicas follow the master", fleet.converged, REJOIN_WITHIN_S)
    time.sleep(2)


def reboot(fleet: DefaultFleet, await_writes: AwaitWrites, *, order: list[int], clean: bool) -> None:
    """Reboots one host at a time. In `order`, 0 is the host of the first master."""
    hosts = fleet.hosts_by_role()
    for position, index in enumerate(order):
        if position:
            await_replicas(fleet)
        (fleet.shut_down if clean else fleet.power_off)(hosts[index])
        time.sleep(BOOT_S)
        fleet.boot(hosts[index])
        await_writes()


def stop_together(fleet: DefaultFleet, await_writes: AwaitWrites, *, stopped: list[int], returning: list[int], clean: bool) -> None:
    """The hosts stop at the same time and return one by one. 0 is the master's host."""
    hosts = fleet.hosts_by_role()
    (fleet.shut_down if clean else fleet.power_off)(*(hosts[index] for index in stopped))
    for index in returning:
        time.sleep(BOOT_S)
        fleet.boot(hosts[index])
    await_writes()


def lose_two_data_servers(fleet: DefaultFleet, await_writes: AwaitWrites) -> None:
    fleet.power_off(*((data_server,) for data_server, _ in fleet.hosts_by_role()[:2]))
    await_writes()


def crash_master(fleet: DefaultFleet, await_writes: AwaitWrites) -> None:
    fleet.master().signal(signal.SIGKILL)
    await_writes()


def slow_commands(fleet: DefaultFleet, await_writes: AwaitWrites, *, lose_host: bool) -> None:
    for _ in range(ANTI_FLAP_FAILOVERS):
        # Long enough for both systems to replace the master.
        ask(fleet.address(fleet.master()), "DEBUG", "SLEEP", DOWN_AFTER_MS / 1000 + 3, timeout=20, password=PASSWORD)
        await_writes()
        await_replicas(fleet)
    if lose_host:
        fleet.power_off(fleet.hosts_by_role()[0])
        await_writes()
    else:
        crash_master(fleet, await_writes)


def attach_follower(fleet: DefaultFleet, argv: list[str]) -> None:
    """Starts a third follower of the master on a machine that the sentinels cannot reach."""
    master, machine = fleet.master(), fleet.lab.add("f1", 41)
    fleet.lab.cut([machine], fleet.sentinels)
    machine.spawn(machine.name, argv)
    wait_for("the follower has synchronized", lambda: fleet.streaming(master) == 3, REJOIN_WITHIN_S)


def attach_copy_tool(fleet: DefaultFleet) -> None:
    attach_follower(fleet, ["redis-cli", "-h", fleet.master().ip, "-a", PASSWORD, "--no-auth-warning", "--replica"])


def attach_firewalled_replica(fleet: DefaultFleet) -> None:
    config = Path(fleet.lab.dir, "follower.conf")
    config.write_text(f"replicaof {fleet.master().ip} {DATA_PORT}\nmasterauth {PASSWORD}\nreplica-priority 0\n")
    attach_follower(fleet, ["redis-server", str(config)])


def attach_ignored_replica(fleet: DefaultFleet) -> None:
    attach_firewalled_replica(fleet)
    if fleet.vedette:
        fleet.cli("config", "set", GROUP, "ignore-replicas", fleet.lab.machines["f1"].ip).check_returncode()


def await_durability(fleet: DefaultFleet) -> None:
    if fleet.vedette and fleet.mode == "sync-disk":
        address = fleet.address(fleet.master())
        wait_for("sync-disk is in force", lambda: info(address, "vedette").get("vedette_commit_state") == "protected", REJOIN_WITHIN_S)


def power_cut(*returning: int) -> Callable[[DefaultFleet, AwaitWrites], None]:
    return partial(stop_together, stopped=[0, 1, 2], returning=list(returning), clean=False)


def reclaim(index: int, *, clean: bool) -> Callable[[DefaultFleet, AwaitWrites], None]:
    return partial(stop_together, stopped=[index], returning=[], clean=clean)


UNSYNCED = "`appendfsync everysec` loses the last second"
AVAILABLE = "`mode: available` continues with the best reachable copy"
MASTER_AWAY = "power fails everywhere; the master's host stays away"
REPLICA_AWAY = "power fails everywhere; a replica's host stays away"
TWO_LOST = "the machines of the master and one replica are lost; all sentinels survive"
SLOW = "three slow commands block the master for longer than down-after; then "
ON_LOST_REPLICA = "a write that only the lost replica acknowledged; it is on that replica and the lost master"

INCIDENTS = {
    "slow-commands-crash": Incident(SLOW + "it crashes", partial(slow_commands, lose_host=False)),
    "slow-commands-crash-stock": Incident(SLOW + "it crashes", partial(slow_commands, lose_host=False), stock=True),
    "slow-commands-host-lost": Incident(SLOW + "its host is lost", partial(slow_commands, lose_host=True), delay_s=ANTI_FLAP_DELAY_S),
    "rolling-reboot-master-first": Incident("each host reboots cleanly, the master's first", partial(reboot, order=[0, 1, 2], clean=True)),
    "rolling-reset-master-last": Incident("each host is reset, the master's last", partial(reboot, order=[2, 1, 0], clean=False)),
    "reset-master": Incident("the master's host is reset", partial(reboot, order=[0], clean=False)),
    "reset-master-and-replica": Incident(
        "the hosts of the master and a replica are reset together; the replica returns first",
        partial(stop_together, stopped=[0, 1], returning=[1, 0], clean=False), allowed_loss=UNSYNCED),
    "reboot-all-master-last": Incident(
        "all hosts reboot cleanly together; the master returns last",
        partial(stop_together, stopped=[0, 1, 2], returning=[2, 1, 0], clean=True)),
    "reboot-all-replica-away": Incident(
        "all hosts shut down cleanly together; a replica's host stays away",
        partial(stop_together, stopped=[0, 1, 2], returning=[0, 1], clean=True)),
    "reboot-all-master-away": Incident(
        "all hosts shut down cleanly together; the master's host stays away",
        partial(stop_together, stopped=[0, 1, 2], returning=[1, 2], clean=True)),
    "reclaim-master": Incident("the master's host shuts down cleanly and never returns", reclaim(0, clean=True)),
    "reclaim-master-abruptly": Incident("the master's host disappears and never returns", reclaim(0, clean=False)),
    "reclaim-replica-abruptly": Incident("a replica's host disappears and never returns", reclaim(1, clean=False)),
    "reclaim-two": Incident(TWO_LOST, lose_two_data_servers, at_stake=ON_LOST_REPLICA),
    "reclaim-two-available": Incident(TWO_LOST, lose_two_data_servers, mode="available", allowed_loss=AVAILABLE),
    "power-cut": Incident("power fails everywhere; all hosts return, the master's last", power_cut(1, 2, 0), allowed_loss=UNSYNCED),
    "power-cut-master-away": Incident(
        MASTER_AWAY, power_cut(1, 2), allowed_loss=UNSYNCED, at_stake="a write that only the absent master had fsynced"),
    "power-cut-replica-away": Incident(
        REPLICA_AWAY, power_cut(0, 1), allowed_loss=UNSYNCED, at_stake="a write that only the absent replica had fsynced"),
    "power-cut-master-away-sync-disk": Incident(MASTER_AWAY, power_cut(1, 2), mode="sync-disk"),
    "power-cut-replica-away-sync-disk": Incident(REPLICA_AWAY, power_cut(0, 1), mode="sync-disk"),
    "power-cut-master-away-available": Incident(MASTER_AWAY, power_cut(1, 2), mode="available", allowed_loss=AVAILABLE),
    "power-cut-replica-away-available": Incident(REPLICA_AWAY, power_cut(0, 1), mode="available", allowed_loss=AVAILABLE),
    "copy-tool": Incident(
        "`redis-cli --replica` follows the master, which crashes; no client calls `WAIT`",
        crash_master, stock=True, clients_use_wait=False, prepare=attach_copy_tool),
    "copy-tool-wait": Incident(
        "`redis-cli --replica` follows the master, which crashes", crash_master, stock=True, prepare=attach_copy_tool),
    "firewalled-replica": Incident(
        "a firewalled replica follows the master, which crashes; no client calls `WAIT`",
        crash_master, stock=True, clients_use_wait=False, prepare=attach_firewalled_replica),
    "firewalled-replica-wait": Incident(
        "a firewalled replica follows the master, which crashes", crash_master, stock=True, prepare=attach_firewalled_replica,
        at_stake="a write that only the firewalled replica acknowledged"),
    "firewalled-replica-ignored": Incident(
        "a firewalled replica in `ignore-replicas` follows the master, which crashes", crash_master, stock=True,
        prepare=attach_ignored_replica, allowed_loss="only the ignored replica may have acknowledged a write"),
}
