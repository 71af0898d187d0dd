"""The hidden flaws: what each breaks, how an operator repairs it, and the loss that puts the broken path to use.

A function that breaks something returns the function that repairs it. zoned_fleet.py describes the machines.
"""

import contextlib
import fnmatch
import itertools
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from tests.lab.chaos.certificates import Authority
from tests.lab.chaos.zoned_fleet import (
    RULES,
    Setup,
    ZonedFleet,
    replace_file,
    sentinel_rules,
)
from tests.lab.fleet import DATA_PORT, GROUP, PASSWORD
from tests.lab.machines import Machine
from tests.lab.network import nft
from tests.lab.programs import command
from tests.lab.resp import ReplyError

Repair = Callable[[], object]
Break = Callable[[ZonedFleet], Repair]

SETUPS = {
    "async": Setup(),
    "sync": Setup(durability="sync"),
    "sync-disk": Setup(durability="sync-disk"),
    "stock": Setup(stock=True),
}
OTHER_PASSWORD = "last-years-password"
SPARE_HOST = 50


@dataclass(frozen=True)
class Loss:
    machines: tuple[str, ...]
    # Replaces the power cut of these machines.
    cause: Callable[[ZonedFleet], None] | None = None
    # False if the layout does not allow for this loss, so that the group may stop. It must still keep its confirmed writes.
    is_tolerated: bool = True


ZONE_A, ZONE_C, MASTER = Loss(("d1", "s1")), Loss(("d3", "s3")), Loss(("d1",))


@dataclass(frozen=True)
class Flaw:
    setup: Setup
    inject: Break
    # A problem must name one of these machines. Empty if the fleet may ignore the flaw, as long as it then survives.
    suspects: tuple[str, ...]
    loss: Loss
    # The two sides of a path whose open connections hide the flaw. If a sentinel is healthy, they end with the loss.
    reconnects: tuple[str, ...]
    # A regular expression that the remedy of that problem must contain.
    remedy: str
    # A sentinel exits if it cannot write its Raft log. No other flaw may end one.
    suspects_may_exit: bool


FLAWS: dict[str, Flaw] = {}

# The words with which a remedy asks for the repair of each flaw that has suspects. The first matching name applies.
REMEDIES = {
    "link-*": "repair the network|allow new connections",
    "login-follower-cluster-secret/*": "cluster secret",
    "login-follower-user/*": "auth-user",
    "login-follower-*": "auth-pass-file",
    "login-replica*": "masteruser and masterauth that all the others accept",
    "login-*": "lacks the sentinels' user, its password",
    "permission-renamed-lpush/*": "command names, and restart it without its data files",
    "permission-renamed-*": "enable SLAVEOF",
    "permission-replication-*": "masteruser and masterauth that all the others accept",
    "permission-*-ping/*": r"\+ping",
    "permission-*-info/*": r"\+info",
    "permission-*-slaveof/*": r"\+slaveof",
    "permission-*-vedette/*": r"\+vedette",
    "certificate-*": "certificate",
    # A stock replica exits when it cannot write, so the sentinels cannot know the cause.
    "disk-candidate-*/stock": "^start ",
    "disk-*": "free space .* or repair",
    "setting-*-min-replicas/*": "lower min-replicas-to-write",
    "setting-*-maxmemory*": "raise maxmemory",
    "setting-*-evicts/*": "replica-ignore-maxmemory",
    "setting-*-maxclients/*": "maxclients",
    "setting-*-priority/*": "replica-priority",
    "setting-*-bind/*": "bind",
    "setting-*-writable/*": "replica-read-only",
    "setting-*-appendonly/*": "appendonly",
    "setting-*-nat-map/*": "nat-map",
}


def add(name: str, setups: str, inject: Break, suspects: str = "", loss: Loss = ZONE_A, reconnects: tuple[str, ...] = (),
        **changes: str | bool) -> None:
    for setup in setups.split():
        key = f"{name}/{setup}"
        remedy = next(words for pattern, words in REMEDIES.items() if fnmatch.fnmatch(key, pattern)) if suspects else ""
        FLAWS[key] = Flaw(replace(SETUPS[setup], **changes), inject, tuple(suspects.split()), loss, reconnects, remedy, name.startswith("disk-"))


def machines(fleet: ZonedFleet, names: str) -> list[Machine]:
    return [fleet[name] for name in names.split()]


def nothing(_: ZonedFleet) -> Repair:
    return lambda: None


def both(first: Break, second: Break) -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        repairs = first(fleet), second(fleet)
        return lambda: [repair() for repair in reversed(repairs)]
    return inject


def drop(senders: str, receivers: str, packets: str = "") -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        sources, targets = (", ".join(machine.ip for machine in machines(fleet, side)) for side in (senders, receivers))
        nft(f"add rule bridge chaos refuse ip saddr {{ {sources} }} ip daddr {{ {targets} }} {packets} drop\n")
        return fleet.lab.heal
    return inject


def cut(some: str, others: str) -> Break:
    return both(drop(some, others), drop(others, some))


def no_new_connections(senders: str, receivers: str) -> Break:
    return drop(senders, receivers, "tcp flags & (syn | ack) == syn")


def file(name: str, path: str, content: Callable[[ZonedFleet, Machine], str]) -> Break:
    """Replaces a file that the daemon reloads."""
    def inject(fleet: ZonedFleet) -> Repair:
        machine = fleet[name]
        target = fleet.folder(machine) / path
        original = target.read_text()

        def install(text: str) -> None:
            replace_file(target, text)
            fleet.reload(machine)

        install(content(fleet, machine))
        return lambda: install(original)
    return inject


def other_secret(name: str, secret: str) -> Break:
    return file(name, f"secrets/{secret}", lambda *_: OTHER_PASSWORD + "\n")


def restarted(name: str, inner: Break) -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        repair = inner(fleet)
        fleet.restart(fleet[name])
        return lambda: (repair(), fleet.restart(fleet[name]))
    return inject


def config_line(name: str, line: str) -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        path, text = Path(fleet.conf(fleet[name])), line.format(net=fleet.lab.net) + "\n"
        original = path.read_text()
        path.write_text(original + text)
        return lambda: path.write_text(original)
    return restarted(name, inject)


def election(fleet: ZonedFleet) -> Repair:
    if fleet.leader() is not fleet["s2"]:
        fleet.replace_leader()
    return lambda: None


def log_entry(fleet: ZonedFleet) -> Repair:
    fleet.operate("config", "set", GROUP, "failover-timeout", str(60_000 + len(fleet.confirmed)))
    return lambda: None


def setting(name: str, key: str, value: str) -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        original = fleet.admin(fleet[name], "CONFIG", "GET", key)[1]
        fleet.admin(fleet[name], "CONFIG", "SET", key, value.format(net=fleet.lab.net))
        return lambda: fleet.admin(fleet[name], "CONFIG", "SET", key, original)
    return inject


def user_rules(name: str, user: str, broken: str, repaired: str) -> Break:
    def change(fleet: ZonedFleet, rules: str) -> None:
        # Otherwise a bundled server would change the user on the whole group.
        if not fleet.setup.stock:
            fleet.admin(fleet[name], "CONFIG", "SET", "share-users", "no")
        fleet.admin(fleet[name], "ACL", "SETUSER", user, *rules.split())

    def inject(fleet: ZonedFleet) -> Repair:
        change(fleet, broken)
        return lambda: change(fleet, repaired)
    return inject


def other_password(name: str, user: str) -> Break:
    return user_rules(name, user, f"resetpass >{OTHER_PASSWORD}", f"resetpass >{PASSWORD}")


def denied(name: str, user: str, rule: str) -> Break:
    return user_rules(name, user, "resetchannels" if rule == "allchannels" else "-" + rule[1:], rule)


def other_authority(fleet: ZonedFleet) -> Authority:
    return Authority(Path(fleet.lab.dir, f"other-ca-{time.monotonic_ns()}"))


def certificate(name: str, fault: str) -> Break:
    def issue(fleet: ZonedFleet, machine: Machine) -> str:
        authority = other_authority(fleet) if fault == "of-other-ca" else fleet.authority
        ip = f"{fleet.lab.net}.{SPARE_HOST}" if fault == "of-other-host" else machine.ip
        days = 0 if fault == "expired" else 365
        usage = "serverAuth" if fault == "not-for-clients" else "serverAuth,clientAuth"
        return authority.issue(fleet.folder(machine) / "tls/host.key", ip, days, usage)
    return file(name, "tls/host.crt", issue)


def trusts_other_ca(name: str) -> Break:
    return file(name, "tls/ca.crt", lambda fleet, _: other_authority(fleet).certificate.read_text())


def disk(name: str, fault: str) -> Break:
    def inject(fleet: ZonedFleet) -> Repair:
        machine = fleet[name]
        filler = Path(machine.dir, "filler")
        if fault == "full":
            with contextlib.suppress(OSError), filler.open("wb", buffering=0) as output:
                while True:
                    output.write(bytes(1 << 20))
        else:
            machine.disk({"fails": "error", "hangs": "delay 15000"}[fault])

        def repair() -> None:
            filler.unlink() if fault == "full" else machine.disk()
            # A stock replica panics when it cannot write, and its crash report takes a while.
            if fleet.setup.stock and machine in fleet.data:
                machine.signal(signal.SIGKILL)
            # A process may exit when it cannot write, and its service manager then starts it again.
            if machine.processes[name].poll() is not None:
                fleet.restart(machine)
        return repair
    return inject


def second_address(fleet: ZonedFleet) -> Repair:
    address = f"{fleet.lab.net}.{SPARE_HOST}"
    command("ip", "-n", "d2", "addr", "replace", f"{address}/24", "dev", "eth0")
    repair = setting("d2", "replica-announce-ip", address)(fleet)
    fleet.admin(fleet["d2"], "CLIENT", "KILL", "TYPE", "master")
    return repair


def lacks_a_command(fleet: ZonedFleet) -> Repair:
    """d2 confirms a write that it cannot execute."""
    machine = fleet["d2"]
    restore_file = config_line("d2", 'rename-command LPUSH ""')(fleet)
    fleet.await_health()
    key = f"list:{time.monotonic_ns()}"
    fleet.admin(fleet["d1"], "LPUSH", key, 1)
    if fleet.admin(fleet["d1"], "WAIT", 2, 5000) == 2:
        fleet.confirmed.append(key)

    def repair() -> None:
        restore_file()
        machine.signal(signal.SIGKILL)
        shutil.rmtree(Path(machine.dir, "appendonlydir"))
        fleet.restart(machine)
    return repair


def lose_both_copies(fleet: ZonedFleet) -> None:
    """Only d1 and d3 have the last confirmed writes."""
    cut("d1", "d2")(fleet)
    for _ in range(10):
        fleet.write_confirmed()
    fleet.power_off((fleet["d1"], fleet["d3"]))


def lose_replicas(fleet: ZonedFleet) -> None:
    fleet.power_off((fleet["d2"], fleet["d3"]))
    # The master counts them until min-replicas-max-lag has passed.
    time.sleep(12)


def switch_over_and_back(fleet: ZonedFleet) -> None:
    """Demotes d2 while clients write to it. A planned switchover must keep every acknowledged write."""
    stop = threading.Event()

    def write(keys: Iterator[str]) -> None:
        with contextlib.suppress(OSError, ReplyError), contextlib.closing(fleet.connect(fleet["d2"])) as connection:
            for key in itertools.takewhile(lambda _: not stop.wait(0.005), keys):
                connection.call("SET", key, 1)
                fleet.confirmed.append(key)

    if fleet.cli_at(fleet["s1"], "failover", GROUP, "--to", f"{fleet['d2'].ip}:{DATA_PORT}").returncode:
        return
    writers = [threading.Thread(target=write, args=(map(f"{number}:{{}}".format, itertools.count()),)) for number in range(10)]
    for writer in writers:
        writer.start()
    time.sleep(5)
    fleet.cli_at(fleet["s1"], "failover", GROUP, "--to", f"{fleet['d1'].ip}:{DATA_PORT}")
    stop.set()
    for writer in writers:
        writer.join()


SERVERS = "d1 d2 d3"

# The controls: without a flaw, each setup is healthy and survives.
CONTROL = "control"
add(CONTROL, "async sync sync-disk stock", nothing)
add(f"{CONTROL}-tls", "sync stock", nothing, tls=True)
add(f"{CONTROL}-users", "sync stock", nothing, users="full")

# Links
add("link-between-followers", "async stock", cut("s2", "s3"), "s2 s3")
add("link-between-followers-one-way", "async", drop("s2", "s3"), "s2 s3")
add("link-between-followers-new", "async", both(no_new_connections("s2", "s3"), no_new_connections("s3", "s2")), "s2 s3",
    reconnects=("s2", "s3"))
add("link-follower-to-leader", "async", cut("s1", "s2"), "s1 s2", ZONE_C)
add("link-follower-to-master", "async", cut("s2", "d1"), "s2")
add("link-follower-to-candidate", "async sync stock", cut("s2", "d2"), "s2")
add("link-follower-to-candidate-new", "async stock", no_new_connections("s2", "d2"), "s2", reconnects=("s2", "d2"))
add("link-follower-to-replica", "async stock", cut("s2", "d3"), "s2")
add("link-follower-to-servers", "async stock", cut("s2", SERVERS), "s2")
add("link-candidate-to-followers", "async stock", cut("d2", "s2 s3"), "d2")
add("link-between-replicas", "async sync", cut("d2", "d3"), "d2 d3")
# Nothing can try this link between stock servers, so the successor has to take writes without it.
add("link-between-replicas", "stock", cut("d2", "d3"))
add("link-replica-to-candidate-new", "sync", no_new_connections("d3", "d2"), "d2 d3")
add("link-replica-to-preferred-new", "sync", no_new_connections("d3", "d2"), "d2 d3", second_candidate=True)
add("link-replica-to-master-new", "sync", no_new_connections("d2", "d1"), "d2", ZONE_C, reconnects=("d2", "d1"))

# Logins
add("login-follower-password", "async sync stock", other_secret("s2", "data.pass"), "s2", reconnects=("s2", SERVERS))
add("login-follower-password-restarted", "async stock", restarted("s2", other_secret("s2", "data.pass")), "s2")
add("login-follower-password-elected", "async stock", both(restarted("s2", other_secret("s2", "data.pass")), election), "s2", MASTER)
add("login-follower-user", "stock", config_line("s2", "auth-user: nobody"), "s2")
add("login-follower-cluster-secret", "async", other_secret("s2", "cluster.secret"), "s2", reconnects=("s2", "s3"))
add("login-candidate-password", "async sync", other_secret("d2", "data.pass"), "d2")
add("login-candidate-password", "stock", setting("d2", "requirepass", OTHER_PASSWORD), "d2")
add("login-preferred-password", "async", other_secret("d2", "data.pass"), "d2", second_candidate=True)
add("login-preferred-password", "stock", setting("d2", "requirepass", OTHER_PASSWORD), "d2", second_candidate=True)
add("login-replica-masterauth", "async sync stock", setting("d3", "masterauth", OTHER_PASSWORD), "d3")
add("login-replica-masteruser", "sync stock", setting("d3", "masteruser", "nobody"), "d3")
add("login-replication-user-password", "async sync stock", other_password("d2", "replication"), "d2", users="full")
add("login-replication-user-off", "sync stock", user_rules("d2", "replication", "off", "on"), "d2", users="full")
add("login-sentinel-user-password", "async stock", other_password("d2", "sentinel"), "d2", reconnects=("d2", "s2 s3"), users="full")
add("login-sentinel-user-off", "async stock", user_rules("d2", "sentinel", "off", "on"), "d2", reconnects=("d2", "s2 s3"), users="full")

# Permissions: each documented rule is denied on the candidate. No failover or replication can work without these.
ESSENTIAL = {"async": ("+ping", "+info", "+vedette"), "stock": ("+ping", "+info", "+slaveof"), "replication": ("+psync",)}
for setup in ("async", "stock"):
    for rule in sentinel_rules(SETUPS[setup].stock):
        name = rule.lstrip("+").replace("|", "-")
        add(f"permission-sentinel-{name}", setup, denied("d2", "sentinel", rule), "d2" if rule in ESSENTIAL[setup] else "", users="full")
for rule in RULES["Replication"]:
    suspects = "d2" if rule in ESSENTIAL["replication"] else ""
    add(f"permission-replication-{rule[1:]}", "sync stock", denied("d2", "replication", rule), suspects, users="full")
add("permission-minimal-slaveof", "stock", denied("d2", "sentinel", "+slaveof"), "d2", users="minimal")
add("permission-replica-slaveof", "stock", denied("d3", "sentinel", "+slaveof"), "d3", users="full")
add("permission-replica-vedette", "sync", denied("d3", "sentinel", "+vedette"), "d3", users="full")
add("permission-preferred-slaveof", "stock", denied("d2", "sentinel", "+slaveof"), "d2", users="full", second_candidate=True)
# The sentinels can no longer lower the min-replicas-to-write that they have set.
add("permission-master-config", "stock", denied("d1", "sentinel", "+config"), loss=Loss(("d2", "d3"), lose_replicas, is_tolerated=False), users="full")
add("permission-renamed-lpush", "stock", lacks_a_command, "d2")
add("permission-renamed-slaveof", "stock", config_line("d2", 'rename-command SLAVEOF ""\nrename-command REPLICAOF ""'), "d2")
add("permission-renamed-config", "stock", config_line("d2", 'rename-command CONFIG ""'))

# Certificates
for fault in ("expired", "of-other-ca", "of-other-host"):
    add(f"certificate-candidate-{fault}", "async stock", certificate("d2", fault), "d2", tls=True)
for fault in ("expired", "of-other-ca", "of-other-host", "not-for-clients"):
    add(f"certificate-follower-{fault}", "async", certificate("s2", fault), "s2", reconnects=("s2", "s3 d2 d3"), tls=True)
add("certificate-replica-not-for-clients", "sync", certificate("d3", "not-for-clients"), "d3", tls=True)
add("certificate-replica-not-for-clients", "stock", certificate("d3", "not-for-clients"), tls=True)
add("certificate-follower-trusts-other-ca", "async", trusts_other_ca("s2"), "s2", reconnects=("s2", "s3 d2 d3"), tls=True)
add("certificate-candidate-trusts-other-ca", "sync stock", trusts_other_ca("d2"), "d2", reconnects=("d2", "s2 s3"), tls=True)
add("certificate-replica-trusts-other-ca", "sync", trusts_other_ca("d3"), "d3", tls=True)

# Disks
for fault in ("fails", "full", "hangs"):
    add(f"disk-follower-{fault}", "async", disk("s2", fault), "s2")
    add(f"disk-candidate-{fault}", "async sync-disk", disk("d2", fault), "d2")
# The sentinel exits at this entry, before its own check has found the fault, and cannot start again.
add("disk-follower-fails-at-entry", "async", both(disk("s2", "fails"), log_entry), "s2")
add("disk-candidate-fails", "stock", disk("d2", "fails"), "d2")
add("disk-candidate-full", "stock", disk("d2", "full"), "d2")
add("disk-replica-fails", "sync-disk", disk("d3", "fails"), "d3")

# Settings
add("setting-candidate-min-replicas", "async sync stock", setting("d2", "min-replicas-to-write", "2"), "d2")
add("setting-preferred-min-replicas", "async stock", setting("d2", "min-replicas-to-write", "2"), "d2", second_candidate=True)
add("setting-candidate-maxmemory", "async stock", setting("d2", "maxmemory", "1"), "d2")
add("setting-candidate-maxmemory-volatile", "stock", both(setting("d2", "maxmemory-policy", "volatile-lru"), setting("d2", "maxmemory", "1")), "d2")
add("setting-candidate-maxmemory-cache", "async stock", both(setting("d2", "maxmemory-policy", "allkeys-lru"), setting("d2", "maxmemory", "1")), "d2")
add("setting-candidate-evicts", "stock", both(setting("d2", "maxmemory", "1gb"), setting("d2", "replica-ignore-maxmemory", "no")), "d2")
add("setting-candidate-maxclients", "async stock", setting("d2", "maxclients", "1"), "d2")
add("setting-candidate-priority", "async stock", setting("d2", "replica-priority", "0"), "d2 d1")
add("setting-candidate-bind", "stock", setting("d2", "bind", "127.0.0.1"), "d2")
add("setting-candidate-stale-data", "async stock", setting("d2", "replica-serve-stale-data", "no"))
add("setting-candidate-idle-timeout", "stock", setting("d2", "timeout", "1"))
add("setting-candidate-announced-port", "stock", setting("d2", "replica-announce-port", "6380"))
add("setting-candidate-writable", "stock", setting("d2", "replica-read-only", "no"), "d2", Loss((), switch_over_and_back))
add("setting-candidate-second-address", "stock", second_address, loss=Loss(("d1", "d3"), lose_both_copies, is_tolerated=False))
# The server refuses this change with CONFIG SET.
add("setting-candidate-appendonly", "sync-disk", config_line("d2", "appendonly no"), "d2")
add("setting-follower-nat-map", "async", config_line("s2", 'nat-map: [{{ announced: "{net}.12", dial: "{net}.31" }}]'), "s2")
