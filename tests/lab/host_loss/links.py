"""Packet filters and rate limits for a host's link, with the counters that show their effect."""

import contextlib
import json
import socket
import time
from collections.abc import Iterator, Mapping
from typing import Self

from tests.lab.machines import Machine
from tests.lab.network import Bridge, ip
from tests.lab.programs import command

TABLE = "host_loss"
# Nothing listens on it.
CLOSED_PORT = 9
RATE_BYTES_PER_S = 2_500_000
QUEUE_MS = 200


class Filter:
    """An nftables table that exists during its `with` block: on the bridge, or inside a host, where it also sees loopback.

    Drop packets only as they arrive in a host. TCP is told of a drop on the way out, and does not count the segment as sent.
    """

    def __init__(self, body: str, host: Machine | None = None) -> None:
        self._body = body
        self._nft = ["ip", "netns", "exec", host.name, "nft"] if host else ["nft"]
        self._table = f"{'inet' if host else 'bridge'} {TABLE}"

    def __enter__(self) -> Self:
        command(*self._nft, f"table {self._table} {{\n{self._body}\n}}")
        return self

    def __exit__(self, *_: object) -> None:
        command(*self._nft, f"delete table {self._table}")

    def add_element(self, set_name: str, element: str) -> None:
        command(*self._nft, f"add element {self._table} {set_name} {{ {element} }}")

    def packets(self) -> dict[str, int]:
        """For each named counter."""
        listed = json.loads(command(*self._nft, "--json", f"list counters table {self._table}").stdout)["nftables"]
        return {it["counter"]["name"]: it["counter"]["packets"] for it in listed if "counter" in it}


def link_filter(host: Machine, condition: str, declarations: str = "") -> Filter:
    """Drops the frames from and to a host that meet the condition. It counts `in_seen`, `in_dropped`, and the same for `out`."""
    lines = [declarations]
    for direction, hook, port in (("out", "prerouting", "iifname"), ("in", "postrouting", "oifname")):
        match = f'{port} "v{host.name}"'
        lines += [
            f'counter {direction}_seen {{}}\ncounter {direction}_dropped {{}}',
            f"chain {direction}_frames {{\ntype filter hook {hook} priority 0",
            f"{match} counter name {direction}_seen",
            f"{match} {condition.format(port=port)} counter name {direction}_dropped drop\n}}",
        ]
    return Filter("\n".join(lines))


def input_filter(host: Machine, conditions: Mapping[str, str]) -> Filter:
    """Drops the packets that arrive in a host and meet one of the conditions. Each condition has a counter of its name."""
    counters = "".join(f"counter {name} {{}}\n" for name in conditions)
    rules = "".join(f"{condition} counter name {name} drop\n" for name, condition in conditions.items())
    return Filter(f"{counters}chain arrivals {{\ntype filter hook input priority 0\n{rules}}}", host)


class Bottleneck:
    """A switch between a host and the bridge, whose ports have a limited rate and a queue that drops at its tail.

    A limit on the host's own interface would slow its TCP senders down directly, and they would lose nothing.
    """

    def __init__(self, host: Machine) -> None:
        self._ports = {"in": f"v{host.name}", "out": f"u{host.name}"}
        switch = Bridge(f"s{host.name}")
        ip(f"link add u{host.name} up master {switch.name} type veth peer name w{host.name}")
        host.lab.bridge.attach(f"w{host.name}")
        switch.attach(f"v{host.name}")
        # Linux's default, CUBIC, fills a queue. Some kernels are set to BBR, which keeps it short.
        ip(f"route add {host.ip} dev {host.lab.bridge.name} congctl cubic")
        ip(f"route add {host.lab.net}.1 dev eth0 congctl cubic", namespace=host.name)

    @contextlib.contextmanager
    def limited(self) -> Iterator[None]:
        limit = f"tbf rate {RATE_BYTES_PER_S}bps burst 16kb latency {QUEUE_MS}ms"
        for port in self._ports.values():
            command("tc", "qdisc", "add", "dev", port, "root", *limit.split())
        yield
        for port in self._ports.values():
            command("tc", "qdisc", "delete", "dev", port, "root")

    def statistics(self, direction: str) -> dict[str, int]:
        """Among them are `bytes`, `packets` and `drops`."""
        return json.loads(command("tc", "-statistics", "-json", "qdisc", "show", "dev", self._ports[direction]).stdout)[0]


def round_trip_s(host: Machine, timeout: float) -> float | None:
    """The time until the host's kernel refuses a connection, or None if it is silent."""
    with socket.socket() as probe:
        probe.settimeout(timeout)
        began = time.monotonic()
        try:
            probe.connect((host.ip, CLOSED_PORT))
        except ConnectionRefusedError:
            return time.monotonic() - began
        except OSError:
            return None
    raise RuntimeError(f"{host.name} listens on port {CLOSED_PORT}")
