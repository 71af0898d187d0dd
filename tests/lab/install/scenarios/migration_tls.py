"""A migration with the operator's own CA, an ACL file, restricted users, and sentinels with a password on another port."""

from tests.lab.hosts import SystemdFleet
from tests.lab.install import migration as guide
from tests.lab.install.rotation import Settings
from tests.lab.programs import install_packages

TLS = """port 0
bind * -::*
tls-cert-file /etc/redis/tls/host.crt
tls-key-file /etc/redis/tls/host.key
tls-ca-cert-file /etc/redis/tls/ca.crt
tls-auth-clients optional
tls-replication yes
"""
SERVER = TLS + "tls-port 6379\naclfile /etc/redis/users.acl\nmasteruser replica\nmasterauth replica-password\nappendonly yes\n"
USERS = """user default on >data-password ~* &* +@all
user replica on >replica-password +psync +replconf +ping
user sentinel on >login-password &* +multi +slaveof +ping +exec +subscribe +config +role +publish +info +client +script|kill
"""
SENTINEL = TLS + "tls-port 5000\nrequirepass sentinel-password\nsentinel auth-user mymaster sentinel\nsentinel auth-pass mymaster login-password\n"

install_packages(*guide.PACKAGES)
with SystemdFleet(spare=1) as fleet:
    first, second, third, fourth = fleet.machines
    first.run("vedette certs --hosts 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4 --dir /mnt/shared/pki; echo data-password > data.pass")
    for host in fleet.hosts:
        host.write("/etc/redis/users.acl", USERS)
        host.run(f"cp -r /mnt/shared/pki/{host.address}/tls /etc/redis; chown -R redis /etc/redis")
    settings = Settings("data-password", "sentinel-password", first.read("/etc/redis/tls/ca.crt"), sentinel_port=5000)
    migration = guide.Migration(fleet, settings, "--data-password-file data.pass")
    migration.start_redis(SERVER, SENTINEL)
    with migration.writing() as application:
        migration.once(guide.WRITE_FOLDERS)
        assert not first.run("find vedette-fleet -name '*.key'")
        migration.replace_sentinels(application)
        migration.once(guide.ADD_SERVERS)
        migration.on_each_host(guide.INSTALL)
        migration.move_data(application)
        migration.finish(application)
        for host in fleet.hosts:
            host.run("cmp /etc/redis/tls/host.crt /etc/vedette/tls/host.crt")
        migration.replace_lost_master(application, fourth, "--tls-dir /mnt/shared/pki/10.0.0.4/tls")
        assert migration.ask_sentinel(fourth, "CKQUORUM", "mymaster").startswith("OK 3")
