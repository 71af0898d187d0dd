"""The pod network, and a stand-in for the cluster DNS."""

import functools
import ipaddress
import itertools
import socket
import time
from pathlib import Path

from dnslib import QTYPE, RCODE, RR, A, DNSRecord

from tests.lab.kubernetes.support import WORK, background, run
from tests.lab.network import Bridge, ip

POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"
NODE_IP = "10.244.0.1"
DOMAIN = "cluster.local"
RESOLV_CONF = WORK / "resolv.conf"
pod_numbers = itertools.count(10)


@functools.cache
def bridge():
    return Bridge("pods", f"{NODE_IP}/16")


def create(namespace):
    ip(f"route add {SERVICE_RANGE} dev {bridge().name}")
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
        bridge().add_namespace(self.name, self.name, f"{self.ip}/16", [f"default via {NODE_IP}"])

    def disconnect(self):
        """From now on, packets to the address get no answer."""
        ip(f"link set {self.name} down")

    def delete(self):
        ip(f"link delete {self.name}", f"netns delete {self.name}")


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
