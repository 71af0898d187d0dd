"""Follows docs/backup.md#all-machines-are-lost for a group and a cluster. Only a MinIO bucket and the listed files survive."""

import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.hosts import ROOT, Host, SystemdFleet, blocks, wait_until

PAGE = "docs/backup.md"
MINIO = Path(os.environ.get("MINIO_BIN", ROOT / "target/peers/minio/bin")) / "minio"
# The scenario's address on the bridge. Each host forwards its loopback endpoint there.
BUCKET_ADDRESS = "10.0.0.254:9000"
ENDPOINT = "127.0.0.1:9000"
ACCESS_KEY, SECRET_KEY = "test-access-key", "test-secret-key"
BUCKET_ENV = f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\nAWS_ENDPOINT_URL=http://{ENDPOINT}\n"
# The reader runs all blocks in one shell, and each script here has its own.
LOAD_CREDENTIALS = "set -a; . ./bucket.env; set +a\n"
KEPT_FILES = ["bucket.env", "archive.key", "shop.pass", "old-ca/ca.crt", "old-ca/ca.key"]
ADMIN = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli -e -c --tls --cacert /etc/vedette/tls/ca.crt"
DIRECTORY = re.compile(r"\w+/(?:group|cluster)-\w+")


@contextmanager
def machines(storage: Path) -> Iterator[SystemdFleet]:
    """New hosts that reach the bucket in `storage`. They are killed and deleted afterwards."""
    environment = {
        "HOME": str(storage),
        "MINIO_ROOT_USER": ACCESS_KEY,
        "MINIO_ROOT_PASSWORD": SECRET_KEY,
        "MINIO_UPDATE": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CI_CD": "on",
    }
    with SystemdFleet() as fleet:
        command = [str(MINIO), "server", "--quiet", "--address", BUCKET_ADDRESS, "data"]
        minio = subprocess.Popen(command, cwd=storage, env=environment)
        try:
            proxy = f"/usr/lib/systemd/systemd-socket-proxyd {BUCKET_ADDRESS}"
            for host in fleet.hosts:
                host.run(f"systemd-run --unit bucket --socket-property ListenStream={ENDPOINT} {proxy}", quiet=True)
            curl = f"curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 --user {ACCESS_KEY}:{SECRET_KEY}"
            request = f"{curl} -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://{ENDPOINT}/backups"
            wait_until("the bucket exists", lambda: fleet.hosts[0].succeeds(f"{request} -I || {request} -X PUT"))
            yield fleet
        finally:
            minio.kill()
            minio.wait()


def wait_until_archived(host: Host, url: str, installations: int) -> None:
    """Waits until the newest installation has the current data and the application's user."""
    since_ms = time.time() * 1000

    def is_archived() -> bool:
        listed = host.attempt(f"{LOAD_CREDENTIALS}vedette archive list {url} --identity-file archive.key --json")
        archives = json.loads(listed.stdout)["archives"] if listed.returncode == 0 else []
        if len(archives) != installations:
            return False
        has_data = any(period["to_ms"] > since_ms for period in archives[-1]["periods"])
        return has_data and (archives[-1]["shared"] or {}).get("users") == 1

    wait_until("the archive is up to date", is_archived)


def serve_and_lose(storage: Path, name: str, url: str, options: str) -> dict[str, str]:
    """Returns the files that the operator has kept."""
    with machines(storage) as fleet:
        first = fleet.hosts[0]
        first.write("bucket.env", BUCKET_ENV)
        first.run("age-keygen -o archive.key; echo shop-secret > shop.pass", quiet=True)
        archive = f"--archive {url} --archive-credentials bucket.env --archive-encrypt-to $(age-keygen -y archive.key)"
        fleet.install(f"--tls {archive} {options}")
        first.run("cp -r vedette-fleet/ca old-ca")
        first.run(f"vedette config set {name} maxmemory 1gb")
        first.run(f"{ADMIN} ACL SETUSER shop on '>shop-secret' '~shop:*' +@read +@write +@connection")
        first.run(f"{ADMIN} SET shop:greeting hello")
        wait_until_archived(first, url, 1)
        return {path: first.read(path) for path in KEPT_FILES}


def recover(storage: Path, name: str, url: str, kept: dict[str, str], steps: list[str]) -> None:
    read, *prepare, install, restore, log_in, check = steps
    with machines(storage) as fleet:
        first = fleet.hosts[0]
        first.run("mkdir old-ca", quiet=True)
        for path, text in kept.items():
            first.write(path, text)
        listed = first.run(read)
        assert "1 user and 1 setting" in listed
        first.run("".join(prepare))
        for host in fleet.hosts:
            host.run(install.replace(first.address, host.address), quiet=True)
        fleet.wait_until_healthy()

        unnamed = f"{LOAD_CREDENTIALS}vedette restore {name} {url} --identity-file archive.key --dry-run"
        wait_until("the restore asks for an installation", lambda: "--archive-name" in first.attempt(unnamed).stderr)
        restored = first.run(LOAD_CREDENTIALS + DIRECTORY.sub(DIRECTORY.findall(listed)[0], restore))
        assert "Restored 1 key " in restored and "Restored 1 user and 1 setting." in restored
        assert first.run(log_in).split() == ["hello"]
        for host in fleet.hosts:
            assert host.run(f"{ADMIN} CONFIG GET maxmemory").split() == ["maxmemory", str(1 << 30)]
            if "old-ca" in "".join(prepare):
                assert host.read("/etc/vedette/tls/ca.crt") == kept["old-ca/ca.crt"]

        wait_until_archived(first, url, 2)
        fleet.wait_until_healthy()
        checked = first.run(LOAD_CREDENTIALS + check)
        assert url in checked and checked.count("1 user and 1 setting") == 2


GROUP_HEADINGS = [
    "1. Read the archive",
    "2. Install a new fleet",
    "3. Restore",
    "4. Log in as the application",
    "5. Check the new archive",
]
CASES = [
    ("mymaster", "s3://backups/shop", "", GROUP_HEADINGS),
    ("mycluster", "s3://backups/carts", "--shards 2", ["A cluster"]),
]

assert MINIO.is_file(), f"{MINIO} is missing; tests/run installs it, or set MINIO_BIN"
for name, url, options, headings in CASES:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        kept = serve_and_lose(Path(directory), name, url, options)
        recover(Path(directory), name, url, kept, [block for heading in headings for block in blocks(PAGE, heading)])
