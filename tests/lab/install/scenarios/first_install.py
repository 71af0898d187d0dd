"""Follows docs/install.md as written, then kills the master."""

import socket
import ssl

from tests.lab.hosts import SystemdFleet, blocks, wait_until

PAGE = "docs/install.md"


def strict_handshake(ca_file, host, port):
    context = ssl.create_default_context(cafile=ca_file)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((host.address, port), timeout=30) as plain:
        context.wrap_socket(plain, server_hostname=host.address).close()


with SystemdFleet(binary=False) as fleet:
    first, second, third = fleet.hosts
    first.run("ln -s /mnt/shared/vedette /usr/local/bin/vedette", quiet=True)
    first.recipe(PAGE, "1. Generate the files")
    first.recipe(PAGE, "2. Install the program")
    install, status = blocks(PAGE, "3. Start the hosts")
    for host in fleet.hosts:
        host.run(install.replace(first.address, host.address))
    assert third.run(status).startswith("Healthy")

    write, metrics = blocks(PAGE, "4. Connect")
    reply, acknowledged = first.run(write).split()
    assert reply == "OK" and int(acknowledged) >= 1
    assert "vedette_" in first.run(metrics, quiet=True)
    assert "401" in first.attempt(metrics.replace("Bearer ", "Bearer x")).stderr
    for port in (6379, 26379, 26380):
        strict_handshake(first.home / "vedette-fleet/ca/ca.crt", second, port)
    cli = "redis-cli --tls --cacert /etc/vedette/tls/ca.crt"
    for port in (6379, 26379):
        assert "NOAUTH" in second.run(f"{cli} -h {first.address} -p {port} INFO")
    for host in fleet.hosts:
        assert host.run("journalctl -q -p warning -u 'vedette-*' | grep 'read by' || true", quiet=True) == ""

    # The stop keeps systemd from restarting the server.
    first.run("systemctl kill --signal KILL vedette-server@6379; systemctl stop vedette-server@6379")
    ask = f"REDISCLI_AUTH=$(cat /etc/vedette/secrets/sentinel.pass) {cli} -p 26379"

    def new_master():
        reply = second.run(f"{ask} SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", quiet=True).split()
        return next((host for host in (second, third) if host.address in reply), None)

    master = wait_until("a replica is promoted", new_master)
    data = f"REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) {cli}"
    wait_until("it accepts writes", lambda: master.run(f"{data} SET after failover", quiet=True) == "OK\n")
    assert master.run(f"{data} GET greeting") == "hello\n"
