"""The pod network, and a stand-in for the cluster DNS."""

import ipaddress
import itertools
import socket
import time
from pathlib import Path

from dnslib import QTYPE, RCODE, RR, A, DNSRecord
from support import WORK, background, run

POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"
NODE_IP = "10.244.0.1"
DOMAIN = "cluster.local"
RESOLV_CONF = WORK / "resolv.conf"
pod_numbers = itertools.count(10)


def create(namespace):
    commands = f"""link add pods type bridge
        link set pods address 02:00:00:00:00:01 up
        address add {NODE_IP}/16 dev pods
        route add {SERVICE_RANGE} dev pods"""
    run("ip", "-batch", "-", stdin=commands + "\n")
    # Both settings belong to the network namespace. The second lets replies between pods undo a Service's DNAT.
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    Path("/proc/sys/net/bridge/bridge-nf-call-iptables").write_text("1")
    search = f"{namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}"
    RESOLV_CONF.write_text(f"nameserver {NODE_IP}\nsearch {search}\noptions ndots:5\n")
    run("mount", "--bind", RESOLV_CONF, "/etc/resolv.conf")


class PodNetwork:
    """A network namespace with an address that no earlier pod had."""

    def __init__(self):
        number = next(pod_numbers)
        self.name = f"pod{number}"
        self.path = f"/run/netns/{self.name}"
        self.ip = str(ipaddress.ip_network(POD_RANGE)[number])
        outside = f"""netns add {self.name}
            link add {self.name} type veth peer name eth0 netns {self.name}
            link set {self.name} master pods up"""
        inside = f"""link set lo up
            link set eth0 up
            address add {self.ip}/16 dev eth0
            route add default via {NODE_IP}"""
        run("ip", "-batch", "-", stdin=outside + "\n")
        run("ip", "-netns", self.name, "-batch", "-", stdin=inside + "\n")

    def disconnect(self):
        """From now on, packets to the address get no answer."""
        run("ip", "link", "set", self.name, "down")

    def delete(self):
        run("ip", "-batch", "-", stdin=f"link delete {self.name}\nnetns delete {self.name}\n")


class Dns:
    """Answers for Services and for the pods behind headless Services, from the real EndpointSlices.

    Like CoreDNS, it caches answers, including negative ones, for `cache_seconds`.
    """

    def __init__(self, api, namespace, cache_seconds):
        self.suffix = f".{namespace}.svc.{DOMAIN}."
        self.cache_seconds = cache_seconds
        self.cache = {}
        self.services = api.watch(f"/api/v1/namespaces/{namespace}/services")
        self.slices = api.watch(f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices")
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((NODE_IP, 53))
        background(self.serve)

    def serve(self):
        while True:
            packet, client = self.socket.recvfrom(4096)
            query = DNSRecord.parse(packet)
            reply = query.reply()
            name = str(query.q.qname).lower()
            expiry, addresses = self.cache.get(name, (0, []))
            if time.monotonic() >= expiry:
                addresses = self.resolve(name)
                self.cache[name] = (time.monotonic() + self.cache_seconds, addresses)
            if not addresses:
                reply.header.rcode = RCODE.NXDOMAIN
            elif query.q.qtype == QTYPE.A:
                reply.add_answer(*(RR(query.q.qname, rdata=A(address), ttl=5) for address in addresses))
            self.socket.sendto(reply.pack(), client)

    def resolve(self, name):
        host, _, service_name = name.removesuffix(self.suffix).rpartition(".")
        service = self.services.get(service_name)
        if service is None:
            return []
        if not host and service["spec"]["clusterIP"] != "None":
            return [service["spec"]["clusterIP"]]
        return [
            endpoint["addresses"][0]
            for endpoints in list(self.slices.values())
            if endpoints["metadata"]["labels"]["kubernetes.io/service-name"] == service_name
            for endpoint in endpoints.get("endpoints") or []
            if endpoint["conditions"].get("ready") and host in ("", endpoint.get("hostname"))
        ]
