"""A synchronous cluster with TLS behind a transparent proxy, under a client that knows nothing of clusters."""

import urllib.request

import redis

from tests.lab.kubernetes.counter import counting
from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import WORK


def main() -> None:
    release = Release("shards=2", "sentinel.replicas=1", "group.settings.durability=sync", "proxy.replicas=1")
    release.apply("proxy.mode=transparent", "tls.enabled=true", "tls.requireClientCertificate=true")
    for name in ("ca.crt", "tls.crt", "tls.key"):
        (WORK / f"client-{name}").write_text(release.secret("vedette-tls", name))
    connection = redis.SSLConnection(
        host=f"vedette-master.{DOMAIN}",
        password=release.secret("vedette-auth", "data.pass"),
        socket_timeout=60,
        ssl_check_hostname=True,
        ssl_ca_certs=str(WORK / "client-ca.crt"),
        ssl_certfile=str(WORK / "client-tls.crt"),
        ssl_keyfile=str(WORK / "client-tls.key"),
    )
    with counting(connection):
        release.lose([release.json("status")["groups"][0]["master"]["address"].split(".")[0]])
        # Replaces every server, but not the proxy.
        release.apply("server.config=hz 20")
        release.vedette("cluster", "move", "mycluster", "--slots=3000-3999", "--to=shard-2")

    (pod,) = release.pods("proxy").values()
    address = pod["status"]["podIP"]
    connection.send_command("CLIENT", "INFO")
    client = str(connection.read_response())
    assert " addr=" in client and f" addr={address}:" not in client, client
    port = pod["metadata"]["annotations"]["prometheus.io/port"]
    with urllib.request.urlopen(f"http://{address}:{port}/metrics") as response:
        assert "vedette_proxy_shards 2" in response.read().decode()
