"""An application that writes during the recipes of docs/rotation.md and docs/tls.md, and helpers for those scenarios."""

import contextlib
import json
import re
import ssl
import threading
import time
from dataclasses import dataclass, replace

from tests.lab.hosts import blocks, wait_until
from tests.lab.resp import Connection, ReplyError

PAGE = "docs/rotation.md"
TLS_PAGE = "docs/tls.md"
HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
SENTINEL_PORT = 26379


@dataclass(frozen=True)
class Settings:
    data_password: str
    sentinel_password: str
    ca: str | None
    sentinel_port: int = SENTINEL_PORT

    def connect(self, host, port):
        password = self.sentinel_password if port == self.sentinel_port else self.data_password
        tls = ssl.create_default_context(cadata=self.ca) if self.ca else None
        # Only the hosts have the names in /etc/hosts.
        return Connection((host.replace("host", "10.0.0."), port), 20, password, tls, server_name=host)

    def works(self, host, port):
        try:
            self.connect(host, port).close()
        except (OSError, ReplyError):
            return False
        return True


def installed_settings(host) -> Settings:
    passwords = [host.read(f"/etc/vedette/secrets/{name}.pass").strip() for name in ("data", "sentinel")]
    return Settings(*passwords, host.attempt("cat /etc/vedette/tls/ca.crt").stdout or None)


class Client:
    """Finds the master through the sentinels or, in a cluster, by following MOVED."""

    def __init__(self, settings, is_cluster):
        self.settings = settings
        self._is_cluster = is_cluster
        self._connections = {}
        self._address = None

    def close(self):
        for connection in self._connections.values():
            connection.close()

    def call(self, *words):
        for _ in range(5):
            self._address = self._address or self._first_address()
            if self._address not in self._connections:
                self._connections[self._address] = self.settings.connect(*self._address)
            try:
                return self._connections[self._address].call(*words)
            except ReplyError as error:
                if not str(error).startswith("MOVED"):
                    raise
                host, port = str(error).split()[2].split(":")
                self._address = (host, int(port))
        raise ReplyError("too many redirections")

    def _first_address(self):
        if self._is_cluster:
            return (HOSTS[0], 6379)
        # A sentinel may be restarting or without a majority. It must never refuse the password.
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            for host in HOSTS:
                with contextlib.suppress(OSError), contextlib.closing(self.settings.connect(host, self.settings.sentinel_port)) as one:
                    if master := one.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"):
                        return (master[0], int(master[1]))
            time.sleep(0.05)
        raise ConnectionError("no sentinel names a master")


class Application:
    """Writes through one client that stays connected and one that connects for each write.

    Leaving the `with` block fails if a write got an error reply or lost its connection outside `outage`, or if an
    acknowledged write is missing.
    """

    def __init__(self, fleet, is_cluster=False, settings=None):
        self._fleet, self._is_cluster = fleet, is_cluster
        self.settings = settings or installed_settings(fleet.hosts[0])
        self._written, self._errors = ([], []), []
        self._in_outage = self._is_stopping = False
        self._threads = [threading.Thread(target=self._write, args=[index], daemon=True) for index in (0, 1)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        self.check()
        return self

    def __exit__(self, kind, error, traceback):
        if not error:
            self.check()
        self._is_stopping = True
        if error:
            return
        for thread in self._threads:
            thread.join()
        keys = [key for keys in self._written for key in keys]
        with contextlib.closing(Client(self.settings, self._is_cluster)) as client:
            missing = [key for key in keys if client.call("GET", key) != key]
        assert not missing, f"acknowledged writes are missing: {missing}"
        print(f"ok: {len(keys)} acknowledged writes, none missing and none refused")

    def _write(self, index):
        client, number = Client(self.settings, self._is_cluster), 0
        while not self._is_stopping:
            number += 1
            key, may_fail = f"key-{index}-{number}", self._in_outage
            if index == 1 or client.settings != self.settings:
                client.close()
                client = Client(self.settings, self._is_cluster)
            try:
                client.call("SET", key, key)
                if client.call("WAIT", "1", "10000") < 1:
                    raise ReplyError("no replica confirmed the write")
                self._written[index].append(key)
            except (OSError, ReplyError) as error:
                if not (may_fail or self._in_outage):
                    self._errors.append(f"{time.strftime('%T')} {key}: {error!r}")
                client.close()
                client = Client(self.settings, self._is_cluster)
            time.sleep(0.02)
        client.close()

    def check(self, writes=3):
        """Waits for further writes of both clients, and fails if there has been an error."""
        goals = [len(keys) + writes for keys in self._written]
        wait_until("writes go on", lambda: self._errors or all(len(k) >= g for k, g in zip(self._written, goals)))
        assert not self._errors, self._errors[:10]

    def configure(self, **changes):
        self.settings = replace(self.settings, **changes)
        self.check()

    @contextlib.contextmanager
    def outage(self):
        """Allows errors while the scenario stops a daemon."""
        self.check()
        self._in_outage = True
        yield
        self._fleet.wait_until_healthy()
        self.check(writes=20)
        self._in_outage = False

    def on_each_host(self, heading, index, halfway=None, page=PAGE):
        """Runs one block of a recipe on every host. `halfway` runs after the first one."""
        for host in self._fleet.hosts:
            host.recipe(page, heading, index)
            self.check()
            if halfway and host is self._fleet.hosts[0]:
                halfway()

    def kill_master(self):
        """Forces a failover of the first group. Every link of the killed server is opened again."""
        with self.outage():
            old = self._master()
            address, port = old.split(":")
            host = self._fleet.hosts[HOSTS.index(address)]
            host.run(f"systemctl kill --signal KILL vedette-server@{port}; systemctl stop vedette-server@{port}")
            wait_until("a replica takes over", lambda: self._master() != old)
            host.run(f"systemctl start vedette-server@{port}")

    def _master(self):
        return status(self._fleet)["groups"][0]["master"]["address"]


def status(fleet):
    return json.loads(fleet.hosts[0].attempt("vedette status --json").stdout)


def addresses(fleet):
    """The host and port of every daemon."""
    daemons = json.loads(fleet.hosts[0].run("vedette rotate status --json", quiet=True))["daemons"]
    return [(daemon["address"].split(":")[0], int(daemon["address"].split(":")[1])) for daemon in daemons]


def assert_refused(host, command, reason):
    """Runs a step that must fail for this reason and leave the host's files unchanged."""
    checksums = "find /etc/vedette -type f | sort | xargs sha256sum"
    before = host.run(checksums, quiet=True)
    result = host.attempt(f"vedette rotate --timeout 3 {command}")
    print(f"{host.name}$ vedette rotate {command}\n{result.stdout}{result.stderr}", end="")
    assert result.returncode != 0 and reason in result.stderr, result
    assert host.run(checksums, quiet=True) == before


def change_data_password(fleet, application, halfway=None, port=6379):
    heading, first, old = "Changing the data password", fleet.hosts[0], application.settings
    first.recipe(PAGE, heading, 0)
    application.on_each_host(heading, 1, lambda: assert_refused(first, "data-password use", f"10.0.0.2:{port} does not"))
    assert_refused(first, "data-password finish", "still uses the old password")
    application.on_each_host(heading, 2, halfway)
    application.configure(data_password=first.read("data.new").strip())
    application.on_each_host(heading, 3)
    servers = [address for address in addresses(fleet) if address[1] != SENTINEL_PORT]
    # Failed logins are throttled, so the old password is tried only once the servers have dropped it.
    wait_until("no extra password is left", lambda: not has_extra_passwords(fleet))
    assert not any(old.works(*address) for address in servers)


def change_cluster_secret(fleet, application):
    heading = "Changing the cluster secret"
    fleet.hosts[0].recipe(PAGE, heading, 0)
    application.on_each_host(heading, 1)
    # The test hosts run no SSH server.
    remote = re.fullmatch(r'for host in [^;]+; do ssh \$host "(.*)"; done\n', blocks(PAGE, heading)[2])
    for host in fleet.hosts:
        host.run(remote[1])
    fleet.wait_until_healthy()


def has_extra_passwords(fleet):
    daemons = json.loads(fleet.hosts[0].run("vedette rotate status --json", quiet=True))["daemons"]
    return any(daemon["extra_passwords"] for daemon in daemons)


def turn_on_tls(fleet, application, init_options="", halfway=None, before_finish=None):
    heading, first, old = "Turning on TLS", fleet.hosts[0], application.settings
    before = addresses(fleet)
    first.recipe(TLS_PAGE, heading, 0)
    assert_refused(first, "tls add vedette-fleet/10.0.0.2/tls", "do not work for this host")
    application.on_each_host(heading, 1, lambda: assert_refused(first, "tls use", "10.0.0.2:6379 does not"), TLS_PAGE)
    application.on_each_host(heading, 2, halfway, TLS_PAGE)
    if before_finish:
        before_finish()
    assert_refused(first, "tls finish", "from 10.0.0.254")
    assert "from 10.0.0.254" in first.recipe(PAGE, "Rotating passwords and certificates")
    application.configure(ca=first.read("vedette-fleet/ca/ca.crt"))
    application.on_each_host(heading, 3, page=TLS_PAGE)
    fleet.wait_until_healthy()

    assert addresses(fleet) == before
    plaintext = replace(application.settings, ca=old.ca)
    assert all(application.settings.works(*address) and not plaintext.works(*address) for address in before)
    first.run(f"vedette init --hosts {','.join(HOSTS)} --tls {init_options} --dir /mnt/shared/expected", quiet=True)
    for host in fleet.hosts:
        # Each run of `init` gives the applications' user another password.
        compare = "diff -I 'app on #' $f /etc/vedette/$f"
        host.run(f"cd /mnt/shared/expected/{host.address}; for f in *.conf *.yaml; do {compare}; done")
        assert host.run("stat -c '%a %U %G' /etc/vedette/tls/*", quiet=True) == "640 root vedette\n" * 3
