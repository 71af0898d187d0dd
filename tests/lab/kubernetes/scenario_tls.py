"""One group with generated certificates, client certificates and sentinels without volumes."""

import json
import secrets
import socket
import ssl
import time

import redis

from tests.lab.kubernetes.release import DOMAIN, Release
from tests.lab.kubernetes.support import LOGS, WORK, run, step, wait_for
from tests.lab.kubernetes.writer import Writer

MASTER = f"vedette-master.{DOMAIN}"


def main():
    release = Release("tls.enabled=true", "tls.requireClientCertificate=true", "sentinel.persistence.enabled=false")
    release.apply()
    for name in ("ca.crt", "tls.crt", "tls.key"):
        (WORK / name).write_text(release.secret("vedette-tls", name))
    files = {"ssl_ca_certs": WORK / "ca.crt", "ssl_certfile": WORK / "tls.crt", "ssl_keyfile": WORK / "tls.key"}
    tls = {"ssl": True, "ssl_check_hostname": True, **{option: str(path) for option, path in files.items()}}
    writer = Writer(MASTER, password=release.secret("vedette-auth", "data.pass"), **tls)
    writer.verify()

    addresses = release.addresses()
    renew_certificate(release)
    rotate_passwords(release, writer, tls)
    assert not writer.verify(), "renewal and rotation must not refuse a write"
    assert release.addresses() == addresses, "renewal and rotation must not restart a pod"
    # The sentinels and the proxies must find the new master with the new passwords and certificate.
    release.vedette("failover", "mymaster")
    writer.verify()
    damage_secrets(release, writer)

    certificate = release.secret("vedette-tls", "tls.crt")
    release.roll()
    writer.verify()
    assert release.secret("vedette-tls", "tls.crt") == certificate
    assert release.secret("vedette-auth", "data.pass") == writer.options["password"]

    release.lose(list(release.pods("server", "sentinel", "proxy")))
    writer.verify()

    step("helm uninstall")
    run("helm", "uninstall", "vedette", "--wait")
    wait_for("the pods to end", lambda: not release.kubelet.pods)
    release.apply("tls.enabled=false")
    writer.options["ssl"] = False
    writer.verify()


def daemons(release, component):
    port = {"server": 6379, "sentinel": 26379}[component]
    return [(f"{pod}.vedette-{component}-headless.{DOMAIN}", port) for pod in release.pods(component)]


def damage_secrets(release, writer):
    step("putting an empty password and a certificate for another name into the Secrets")
    key, certificate = WORK / "other.key", WORK / "other.crt"
    for name in ("tls.crt", "tls.key"):
        (WORK / f"ca-{name}").write_text(release.secret("vedette-ca", name))
    run(
        *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=other"),
        *("-addext", "subjectAltName=DNS:other", "-addext", "basicConstraints=CA:FALSE"),
        *("-CA", WORK / "ca-tls.crt", "-CAkey", WORK / "ca-tls.key", "-keyout", key, "-out", certificate),
    )
    other = {"tls.crt": certificate.read_text(), "tls.key": key.read_text()}
    bad = {"vedette-auth": {"data.pass": ""}, "vedette-tls": other}
    good = {name: {file: release.secret(name, file) for file in files} for name, files in bad.items()}

    def update(contents):
        for name, files in contents.items():
            patch = json.dumps({"stringData": files})
            run("kubectl", "patch", "secret", name, "--patch-file=/dev/stdin", stdin=patch)

    update(bad)
    for log in (LOGS / "vedette-server-1.server.log", LOGS / "vedette-sentinel-1.sentinel.log"):
        wait_for("both warnings", lambda log=log: log.read_text().count("keeps the previous content") == 2)
    assert not writer.verify(), "a bad Secret must not refuse a write"
    release.check_survivors(["vedette-server-1", "vedette-sentinel-1", min(release.pods("proxy"))])
    update(good)
    release.wait_until_healthy()
    writer.verify()


def renew_certificate(release):
    release.apply("tls.generation=2")
    renewed = release.secret("vedette-tls", "tls.crt")
    assert renewed != (WORK / "tls.crt").read_text()
    context = ssl.create_default_context(cafile=WORK / "ca.crt")
    context.load_cert_chain(WORK / "tls.crt", WORK / "tls.key")

    def is_renewed(address):
        with context.wrap_socket(socket.create_connection(address), server_hostname=address[0]) as connection:
            return connection.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(renewed)

    everyone = daemons(release, "server") + daemons(release, "sentinel")
    wait_for("the renewed certificate", lambda: all(map(is_renewed, everyone)))


def rotate_passwords(release, writer, tls):
    """Follows "Rotating the passwords" in docs/containers.md."""
    step("rotating the passwords")
    kinds = {"data": "server", "sentinel": "sentinel"}
    old = {kind: release.secret("vedette-auth", f"{kind}.pass") for kind in kinds}
    new = {kind: secrets.token_hex(16) for kind in kinds}

    def update(suffix, content):
        files = {f"{kind}.{suffix}": content(kind) for kind in kinds}
        patch = json.dumps({"stringData": files})
        run("kubectl", "patch", "secret", "vedette-auth", "--patch-file=/dev/stdin", stdin=patch)

    def accepts(address, password):
        try:
            return redis.Redis(*address, password=password, retry=None, **tls).ping()
        except redis.AuthenticationError:
            return False

    def answers(passwords):
        return {accepts(address, passwords[kind]) for kind in kinds for address in daemons(release, kinds[kind])}

    def is_mounted(name):
        path = release.kubelet.worker(name).directory / "secrets"
        return all(file.read_text() == new[file.stem] for file in path.glob("*.pass"))

    update("extra", lambda kind: f"{old[kind]}\n{new[kind]}\n")
    wait_for("the new passwords to be accepted", lambda: answers(new) == {True})
    update("pass", new.get)
    writer.options["password"] = new["data"]
    wait_for("the new files", lambda: all(map(is_mounted, release.pods("server", "sentinel", "proxy"))))
    # Daemons reload a changed file within 2 s, and nothing shows when they have.
    time.sleep(5)
    update("extra", lambda kind: "")
    wait_for("the old passwords to be refused", lambda: answers(old) == {False})
