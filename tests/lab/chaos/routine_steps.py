"""How a fleet begins, and the routine steps of its operator. Each follows the manual."""

import re
from functools import partial
from pathlib import Path

from tests.lab.chaos.routine_fleet import DEADLINE_S, STOCK, ZONES, RoutineFleet, Server
from tests.lab.fleet import DATA_PORT, GROUP, SENTINEL_PORT
from tests.lab.machines import Lab
from tests.lab.programs import VEDETTE, command, released_binary
from tests.lab.resp import ask, wait_for

SEEDED_KEYS = [f"customer{number}" for number in range(300)]
CLUSTER = "mycluster"


def without(text: str, *directives: str) -> str:
    return re.sub(rf"(?m)^({'|'.join(directives)}) .*\n", "", text)


def stock_lines(fleet: RoutineFleet) -> str:
    return f"bind *\nrequirepass {fleet.password}\nmasterauth {fleet.password}\nappendonly {'yes' if fleet.has_aof else 'no'}\n"


def seed(fleet: RoutineFleet, masters: list[Server]) -> None:
    for key in SEEDED_KEYS:
        if not any(fleet.ask(master.address, "SET", key, 1) for master in masters):
            raise RuntimeError(f"no master accepts {key}")
    for master in masters:
        fleet.must(master.address, "SAVE")
    fleet.confirmed.update(SEEDED_KEYS)


def installed_by_last_release(lab: Lab) -> RoutineFleet:
    fleet = RoutineFleet(lab, released_binary())
    for host in fleet.hosts:
        fleet.add_server(host, DATA_PORT, fleet.program, (fleet.files / host.ip / f"server-{DATA_PORT}.conf").read_text())
        fleet.start_sentinel(host)
    fleet.await_healthy()
    seed(fleet, fleet.masters())
    return fleet


def under_redis_sentinel(lab: Lab, has_aof: bool = True) -> RoutineFleet:
    fleet = RoutineFleet(lab, VEDETTE)
    fleet.has_aof, first = has_aof, fleet.hosts[0]
    for host in fleet.hosts:
        fleet.add_server(host, DATA_PORT, STOCK, stock_lines(fleet) + (f"replicaof {first.ip} {DATA_PORT}" if host is not first else ""))
        (file := Path(lab.dir, f"{host.name}-sentinel.conf")).write_text(
            f"port {SENTINEL_PORT}\ndir {host.dir}\nrequirepass {fleet.sentinel_password}\n"
            f"sentinel monitor {GROUP} {first.ip} {DATA_PORT} 2\nsentinel auth-pass {GROUP} {fleet.password}\n"
            f"sentinel down-after-milliseconds {GROUP} 3000\n")
        host.spawn(f"{host.name}-sentinel", [STOCK, str(file), "--sentinel"])
    wait_for("the replicas follow", lambda: fleet.ask(fleet.servers[0].address, "WAIT", 2, 100) == 2, DEADLINE_S)
    seed(fleet, fleet.servers[:1])
    return fleet


def as_redis_cluster(lab: Lab, has_aof: bool = True) -> RoutineFleet:
    fleet = RoutineFleet(lab, VEDETTE)
    fleet.has_aof = has_aof
    for host in fleet.hosts:
        fleet.add_server(host, DATA_PORT, STOCK, stock_lines(fleet) + "cluster-enabled yes")
        fleet.edit(fleet.sentinel_file(host), r"^masters:\n( .*\n)*", "")
        fleet.start_sentinel(host)
    command("redis-cli", "-a", fleet.password, "--cluster", "create", *map(str, fleet.servers), "--cluster-yes")
    is_up = "cluster_state:ok"
    wait_for("the cluster serves", lambda: all(is_up in fleet.must(it.address, "CLUSTER", "INFO") for it in fleet.servers), DEADLINE_S)
    seed(fleet, fleet.servers)
    fleet.old_cluster = list(fleet.servers)
    return fleet


def import_sentinels(fleet: RoutineFleet) -> None:
    peers = ",".join(f"{number}={host.ip}:{SENTINEL_PORT}" for number, host in enumerate(fleet.hosts, 1))
    for number, host in enumerate(fleet.hosts, 1):
        (file := fleet.sentinel_file(host)).unlink()
        fleet.cli("import", Path(fleet.lab.dir, f"{host.name}-sentinel.conf"), "--id", number, "--peers", peers, "-o", file)
        file.write_text(without(file.read_text(), "dir:", "cluster-secret-file:")
                        + f"\ndir: {host.dir}/sentinel\ncluster-secret-file: {fleet.secrets}/cluster.secret\n")
    for host in fleet.hosts:
        fleet.stop(host, "sentinel")
    for host in fleet.hosts:
        fleet.start_sentinel(host)


def bundled_like(old: Server) -> str:
    """The old server's file, whose persistence the operator has left out."""
    return without(old.config.read_text(), "port", "dir", "replicaof", "appendonly") + "require-supervision yes\n"


def migrate(fleet: RoutineFleet) -> None:
    old = fleet.servers[:len(ZONES)]
    new = [fleet.add_server(fleet.add_host(zone), DATA_PORT, VEDETTE, bundled_like(it)) for it, zone in zip(old, ZONES, strict=True)]
    fleet.cli("migrate", GROUP, "--servers", ",".join(map(str, new)))


def confirm_migration(fleet: RoutineFleet) -> None:
    # A failover may have promoted an old server.
    if fleet.masters()[0].program == STOCK:
        fleet.cli("failover", GROUP, "--to", fleet.servers[-1])
        fleet.await_healthy()
    fleet.cli("migrate", "confirm", GROUP)
    fleet.servers = [server for server in fleet.servers if server.program != STOCK]


def migrate_and_confirm(fleet: RoutineFleet) -> None:
    migrate(fleet)
    confirm_migration(fleet)


def import_cluster(fleet: RoutineFleet) -> None:
    old = fleet.old_cluster
    new = [fleet.add_server(it.machine, port, VEDETTE, bundled_like(it)) for port in (7000, 7001, 7002) for it in old]
    fleet.cli("cluster", "import", old[0], "--name", CLUSTER, "--servers", ",".join(map(str, new)), "--stop-source",
              "--source-password-file", fleet.secrets / "data.pass")
    fleet.servers, fleet.old_cluster = new, []


def add_server(fleet: RoutineFleet) -> None:
    """In the master's zone, so that the two can confirm writes while that zone is cut off."""
    master = fleet.masters()[0]
    text = without(master.config.read_text(), "port", "dir", "replicaof", "replica-announce-ip")
    fleet.add_server(fleet.add_host(fleet.zone_of[master.machine]), DATA_PORT, master.program,
                     f"{text}\nreplicaof {master.machine.ip} {master.port}")


def remove_server(fleet: RoutineFleet) -> None:
    server = fleet.servers[-1]
    if server in fleet.masters():
        fleet.cli("failover", GROUP)
        fleet.await_healthy()
    fleet.cli("pause", GROUP, "--instance", server, "--reason", "retiring")
    fleet.stop(server.machine, server.port)
    fleet.servers.remove(server)
    wait_for("the replica is forgotten", lambda: fleet.try_cli("replica", "forget", GROUP, server).returncode == 0, DEADLINE_S)


def apply_config(fleet: RoutineFleet) -> None:
    """No file names the durability."""
    fleet.cli("config", "set", GROUP, "durability", "sync")
    fleet.is_synchronous = True
    for host in fleet.hosts:
        fleet.edit(fleet.sentinel_file(host), r"down-after-milliseconds: \d+", "down-after-milliseconds: 2500")
    fleet.cli("config", "apply")


def restore(fleet: RoutineFleet) -> None:
    """The logins that are revoked after the backup stay revoked."""
    file = Path(fleet.lab.dir, f"backup-{next(fleet.numbers)}")
    fleet.cli("backup", "-o", file)
    fleet.change_users()
    for master in fleet.masters():
        fleet.must(master.address, "FLUSHALL")
    fleet.cli("restore", file, "--yes")


def upgrade(fleet: RoutineFleet) -> None:
    def restart(server: Server) -> None:
        fleet.stop(server.machine, server.port)
        server.program = VEDETTE
        fleet.start_server(server)
        fleet.await_healthy()

    fleet.program = VEDETTE
    fleet.cli("upgrade", "hold")
    for host in fleet.hosts:
        fleet.stop(host, "sentinel")
        fleet.start_sentinel(host)
        lookup = ((host.ip, SENTINEL_PORT), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP)
        wait_for("the sentinel names the master", partial(ask, *lookup, password=fleet.sentinel_password), DEADLINE_S)
        fleet.await_healthy()
    master = fleet.masters()[0]
    for server in fleet.servers:
        if server is not master:
            restart(server)
    fleet.cli("failover", GROUP)
    restart(master)
    fleet.cli("upgrade", "confirm")
