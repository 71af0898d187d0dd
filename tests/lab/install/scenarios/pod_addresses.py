"""The chart's daemons listen on IPv6 as well as on 0.0.0.0, and start where the kernel has no IPv6."""

from tests.lab.hosts import SystemdFleet, wait_until

SENTINEL = """id: 1
dir: /var/lib/sentinel
peers: [{ id: 1, address: "127.0.0.1:26379" }]
http: 0.0.0.0:26380
masters: []
"""
PROXY = "proxy mymaster --sentinel 127.0.0.1:26379"
COMMANDS = (
    "sentinel /etc/sentinel.yaml",
    f"{PROXY} --listen 0.0.0.0:6379",
    f"{PROXY} --listen 0.0.0.0:6380 --mode transparent --http 0.0.0.0:26378",
)


def answers(host, address):
    probes = [f"curl -fsS http://{address}:{port}/metrics" for port in (26378, 26380)]
    # The proxy answers this probe even without a master.
    probes += [f"vedette health proxy {address}:{port}" for port in (6379, 6380)]
    return [host.succeeds(probe) for probe in probes]


with SystemdFleet(count=1) as fleet:
    (host,) = fleet.hosts
    host.write("/etc/sentinel.yaml", SENTINEL)
    host.run("mkdir -p /etc/vedette/config")
    # The filter makes socket() fail as it does with ipv6.disable=1.
    for properties, wrapper, has_ipv6 in (
        ("", "kubernetes run", True),
        ("-p RestrictAddressFamilies=~AF_INET6", "kubernetes run", False),
        ("", "", False),
    ):
        for number, command in enumerate(COMMANDS):
            host.run(f"systemd-run --quiet --unit vedette-{number} {properties} vedette {wrapper} {command}")
        wait_until("the daemons answer on IPv4", lambda: all(answers(host, host.address)))
        assert answers(host, f"[{host.address6}]") == [has_ipv6] * 4
        host.run("systemctl stop 'vedette-*'")
