"""Debian's Redis under Redis Sentinel, from which two of the installations start."""

from tests.lab.install.migration import Migration
from tests.lab.install.rotation import Settings
from tests.lab.soak.deployment import Site
from tests.lab.soak.model import GROUP, SENTINEL_PORT, SERVER_PORT


def common_lines(tls_directory: str, port: int, password: str) -> str:
    return f"""port 0
tls-port {port}
bind * -::*
tls-cert-file {tls_directory}/host.crt
tls-key-file {tls_directory}/host.key
tls-ca-cert-file {tls_directory}/ca.crt
tls-auth-clients optional
tls-replication yes
requirepass {password}
logfile ""
"""


def server_lines(site: Site, tls_directory: str) -> str:
    password = site.logins.data_password
    return f"{common_lines(tls_directory, SERVER_PORT, password)}masterauth {password}\nappendonly yes\n"


def start(site: Site, tls_directory: str, more_server_lines: str = "") -> Migration:
    """Expects the site's logins, and each host's certificate in the directory."""
    logins = site.logins
    group = f"sentinel auth-pass {GROUP} {logins.data_password}\nsentinel down-after-milliseconds {GROUP} {site.model.down_after_ms}\n"
    migration = Migration(site.fleet, Settings(logins.data_password, logins.sentinel_password, logins.ca), options="")
    migration.start_redis(server_lines(site, tls_directory) + more_server_lines, common_lines(tls_directory, SENTINEL_PORT, logins.sentinel_password) + group)
    return migration
