"""The install script after mistakes, and when it runs again."""

from tests.lab.hosts import SystemdFleet

PIDS = "systemctl show -P MainPID vedette-server@6379 vedette-sentinel@1"
PASSWORD = "/etc/vedette/secrets/http-admin.pass"


def assert_fails(host, script, reason):
    result = host.attempt(script)
    print(result.stdout, result.stderr, sep="", end="")
    assert result.returncode != 0 and reason in result.stderr


with SystemdFleet(count=1, binary=False) as fleet:
    (host,) = fleet.hosts
    host.run("/mnt/shared/vedette init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --dir 'my fleet'; mv 'my fleet'/* .")
    assert_fails(host, "10.0.0.2/install", "this machine is 10.0.0.1")
    assert_fails(host, "10.0.0.1/install", "vedette is not installed")
    host.run("cp /bin/false 10.0.0.1/vedette")
    assert_fails(host, "10.0.0.1/install", "does not run on this machine")
    assert not host.succeeds("test -e /usr/bin/vedette")
    assert not host.succeeds("test -e /etc/vedette")

    host.run("cp /mnt/shared/vedette 10.0.0.1/")
    host.run("systemd-run --unit other-redis -p Type=notify redis-server --supervised systemd --save ''")
    assert_fails(host, "10.0.0.1/install", "6379")
    host.run("systemctl stop other-redis; umask 077; 10.0.0.1/install")

    pids = host.run(PIDS)
    output = host.run("10.0.0.1/install")
    assert "kept" not in output and "already running" in output

    generated = host.read(PASSWORD)
    host.write(PASSWORD, "rotated-by-the-operator\n")
    assert f"kept {PASSWORD}" in host.run("10.0.0.1/install")
    assert host.read(PASSWORD) == "rotated-by-the-operator\n"
    assert f"replaced {PASSWORD}" in host.run("10.0.0.1/install --replace")
    assert host.read(PASSWORD) == generated
    assert host.read(f"{PASSWORD}.~1~") == "rotated-by-the-operator\n"
    assert host.run(PIDS) == pids
