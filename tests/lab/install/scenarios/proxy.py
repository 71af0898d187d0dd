"""Installs proxies before a cluster, then turns on TLS, rotates secrets and replaces a host while a client counts."""

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.lab.hosts import Host, SystemdFleet, wait_until
from tests.lab.install.rotation import (
    PAGE,
    TLS_PAGE,
    Connection,
    ReplyError,
    Settings,
    status,
)
from tests.lab.install.steps import assert_settled, dismiss, install, master_host

PORT = 6378
UNIT = "vedette-proxy@mycluster"
# One on each shard.
KEYS = ("b", "a")


def settings(host: Host, tls: bool = True) -> Settings:
    ca = host.read("/etc/vedette/tls/ca.crt") if tls else None
    return Settings(host.read("/etc/vedette/secrets/data.pass").strip(), "", ca)


def count(connection: Connection, stop: threading.Event) -> None:
    expected = [int(connection.call("GET", key) or 0) for key in KEYS]
    is_last = False
    while not is_last:
        is_last = stop.wait(0.02)
        expected = [value + 1 for value in expected]
        assert [connection.call("INCR", key) for key in KEYS] == expected
    assert " addr=10.0.0.254:" in connection.call("CLIENT", "INFO")
    print(f"ok: counted to {expected} on one connection")


@contextlib.contextmanager
def counting(host: Host, tls: bool = True) -> Iterator[None]:
    """Fails on an error, a closed connection, a gap or a repeat."""
    stop = threading.Event()
    with contextlib.closing(settings(host, tls).connect(host.address, PORT)) as client, ThreadPoolExecutor() as pool:
        client.socket.settimeout(60)
        counter = pool.submit(count, client, stop)
        try:
            yield
        finally:
            stop.set()
        counter.result()


def check_restarts(host: Host) -> None:
    """No connection is refused, and the counter equals the number of replies."""
    stop, login = threading.Event(), settings(host, tls=False)

    def connect_and_count() -> tuple[int, float]:
        answered, longest = 0, 0.0
        while not stop.wait(0.002):
            began = time.monotonic()
            with socket.create_connection((host.address, PORT), 60) as client, client.makefile("rb") as replies:
                client.sendall(f"AUTH {password}\r\nINCR restarts\r\n".encode())
                with contextlib.suppress(ConnectionResetError):
                    answered += replies.readline() == b"+OK\r\n" and replies.readline().startswith(b":")
            longest = max(longest, time.monotonic() - began)
        return answered, longest

    password = host.read("/etc/vedette/secrets/data.pass").strip()
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(connect_and_count) for _ in range(4)]
        try:
            for _ in range(5):
                with contextlib.closing(login.connect(host.address, PORT)) as worker:
                    worker.socket.sendall(b"BLPOP jobs 0\r\n")
                    host.run(f"systemctl restart {UNIT}")
        finally:
            stop.set()
        answered, longest = zip(*(client.result() for client in clients), strict=True)
    with contextlib.closing(login.connect(host.address, PORT)) as client:
        assert int(client.call("GET", "restarts")) == sum(answered)
    print(f"ok: {sum(answered)} connections through 5 restarts; the slowest took {max(longest):.2f} s")
    for old, new in ((PORT, 6377), (6377, PORT)):
        host.run(f"sed -i '/_LISTEN=/s/{old}/{new}/' /etc/vedette/proxy-mycluster.env && systemctl restart {UNIT}")
        assert login.works(host.address, new) and not host.succeeds(f"exec 3<>/dev/tcp/127.0.0.1/{old}")


def check_privileges(host: Host) -> None:
    for port, command in ((6379, "GET b"), (6379, "VEDETTE RELEASE shard-1"), (26379, "SENTINEL FAILOVER shard-1")):
        login = "REDISCLI_AUTH=$(cat /etc/vedette/proxy.pass) redis-cli --user vedette-proxy"
        assert "NOPERM" in host.run(f"{login} -p {port} {command}")
    files = host.run(f"ls -R /proc/$(systemctl show --value -p MainPID {UNIT})/root/etc/vedette")
    assert "proxy.pass" in files and "data.pass" not in files


def presents_installed_certificate(host: Host) -> bool:
    with contextlib.suppress(OSError, ReplyError), contextlib.closing(settings(host).connect(host.address, PORT)) as one:
        presented = one.socket.getpeercert(binary_form=True)
        return bool(presented == ssl.PEM_cert_to_DER_cert(host.read("/etc/vedette/tls/host.crt")))
    return False


def on_each_host(heading: str, *blocks: int, page: str = PAGE) -> None:
    for block in blocks:
        for host in fleet.hosts:
            host.recipe(page, heading, block)


def kill_master() -> None:
    epoch = status(fleet)["groups"][0]["epoch"]
    master_host(fleet).run("systemctl kill --signal KILL vedette-server@6379")
    wait_until("the sentinels name a master again", lambda: status(fleet)["groups"][0]["epoch"] > epoch)
    fleet.wait_until_healthy()


with SystemdFleet(spare=1) as fleet:
    first, second, third, fourth = fleet.machines
    options = "--shards 2 --durability sync --proxy"
    fleet.install(options)
    check_privileges(first)
    check_restarts(third)
    wait_until("the status lists each proxy", lambda: len(status(fleet).get("proxies", [])) == 3)
    with counting(third, tls=False):
        first.power_off()
        wait_until("a replica takes over", lambda: "switch-master shard-1" in second.journal(1000))
        wait_until("the lost proxy is not listed", lambda: second.run("vedette status || true").count(":6378 for") == 2)
        first.power_on()
        fleet.wait_until_healthy()
    assert "vedette_proxy_ready 1" in first.run("curl -fsS http://10.0.0.3:26378/metrics", quiet=True)

    first.recipe(TLS_PAGE, "Turning on TLS", 0)
    for step in (1, 2, 3):
        on_each_host("Turning on TLS", step, page=TLS_PAGE)
        assert settings(third).works(third.address, PORT)
        assert settings(third, tls=False).works(third.address, PORT) == (step < 3)
    first.run(f"vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 {options} --tls --dir expected")
    first.run("diff {expected/10.0.0.1,/etc/vedette}/proxy-mycluster.env")

    first.recipe(PAGE, "Changing the data password", 0)
    on_each_host("Changing the data password", 1, 2)
    with counting(third):
        on_each_host("Changing the data password", 3)
        for heading in ("Changing the sentinel password", "Replacing the CA"):
            first.recipe(PAGE, heading, 0)
            on_each_host(heading, 1, 2, 3)
        wait_until("the proxy has the new certificate", lambda: presents_installed_certificate(third))
        third.run(f"systemctl reload {UNIT}")
        kill_master()
        steps = first.run("vedette host replace 10.0.0.2 10.0.0.4")
        assert "6378, 26378" in steps
        dismiss(fleet, install(fleet, first, steps, fourth), second)
    assert_settled(fleet, voters=3)

    with counting(fourth):
        kill_master()
    for member in fleet.hosts:
        assert member.run(f"systemctl show --value -p NRestarts {UNIT}").strip() == "0"
        member.run(f"systemctl stop {UNIT}; ! systemctl is-failed {UNIT}")
