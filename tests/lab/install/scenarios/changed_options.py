"""Runs `vedette init` and `install` again, as configuration management does, also after rotations and a replaced host."""

from tests.lab.hosts import Host, SystemdFleet, wait_until
from tests.lab.install.rotation import status
from tests.lab.install.steps import dismiss, install, on_server
from tests.lab.resp import Connection

PROCESSES = "systemctl show -P MainPID 'vedette-sentinel@*' vedette-server@6379"
FILES = "find /etc/vedette /etc/credstore /etc/needrestart -type f -printf '%p %T@\\n' | sort"
SECRETS = "cat /etc/vedette/secrets/* /etc/vedette/tls/* /etc/credstore/vedette.* | sha256sum"
UNCHANGED = "Nothing changed on this host."
PAGE = "docs/install.md"


def init(options: str) -> str:
    return first.run(f"vedette init --hosts {','.join(host.address for host in fleet.hosts)} --tls {options}")


def install_again(host: Host) -> str:
    """Copies the host's folder and runs its script, which must keep the secrets and restart nothing."""
    first.run(f"scp -r vedette-fleet/{host.address} {host.address}:", quiet=True)
    before = host.run(f"{SECRETS}; {PROCESSES}", quiet=True)
    output = host.run(f"./{host.address}/install")
    assert host.run(f"{SECRETS}; {PROCESSES}", quiet=True) == before
    return output


def assert_unchanged(options: str) -> None:
    assert init(options) == "Nothing changed in vedette-fleet.\n"
    for host in fleet.hosts:
        files = host.run(FILES, quiet=True)
        output = install_again(host)
        assert UNCHANGED in output and "Restart needed" not in output
        assert host.run(FILES, quiet=True) == files


def restart_in_turn() -> None:
    for host in fleet.hosts:
        host.run("vedette host restart")
    fleet.wait_until_healthy()


with SystemdFleet(spare=1) as fleet:
    first, second, third, fourth = fleet.machines
    first.write("data.pass", "the applications' password\n")
    fleet.install("--tls --data-password-file data.pass")
    assert third.read("/etc/vedette/secrets/data.pass") == "the applications' password\n"
    assert "qr(^vedette-)" in third.read("/etc/needrestart/conf.d/vedette.conf")
    assert_unchanged("--data-password-file data.pass")

    first.recipe("docs/rotation.md", "Changing the data password", 0)
    for step in (1, 2, 3):
        for host in fleet.hosts:
            host.recipe("docs/rotation.md", "Changing the data password", step)
    # Only the folder gets these certificates.
    first.run("vedette certs --hosts 10.0.0.1,10.0.0.2,10.0.0.3")
    second.run("echo 'replica-priority 7' >> /etc/vedette/server-6379.conf")
    assert_unchanged("--data-password-file data.pass")

    assert "maxmemory (none) -> 2gb" in first.recipe(PAGE, "Changing the options")
    for host in fleet.hosts:
        output = install_again(host)
        assert "maxmemory (none) -> 2gb" in output and "Restart needed for vedette-server@6379." in output
        assert UNCHANGED not in output
    output = install_again(first)
    assert UNCHANGED in output and "Restart needed" in output
    restart_in_turn()

    dismiss(fleet, install(fleet, first, first.run("vedette host replace 10.0.0.3 10.0.0.4"), fourth), third)
    # Each script has the list of the hosts that it waits for.
    assert [line.strip() for line in init("--maxmemory 2gb").splitlines()[1:-1]] == [f"10.0.0.{n}/install: updated" for n in (1, 2)]
    assert_unchanged("--maxmemory 2gb")

    options = "--maxmemory 1gb --open-lookups --proxy --durability sync --data-password-file data.new --update-secrets"
    init(options)
    for host in fleet.hosts:
        output = install_again(host)
        assert "vedette config apply" in output and "vedette-proxy@mymaster is not started yet" in output
    first.run("vedette config apply")
    restart_in_turn()
    for host in fleet.hosts:
        assert "started vedette-proxy@mymaster" in install_again(host)
    assert_unchanged(options)
    assert first.run("vedette config get mymaster durability") == "sync\n"
    assert on_server(second, "CONFIG GET replica-priority") == ["replica-priority", "7"]
    master = status(fleet)["groups"][0]["master"]["address"]
    for host in fleet.hosts:
        assert on_server(host, "CONFIG GET maxmemory") == ["maxmemory", str(1 << 30)]
        assert on_server(host, "SET key value", port=6378) == ["OK"]
        lookup = Connection((host.address, 26379), 20).call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        assert master.split(":")[0] in str(lookup), lookup
    first.run("vedette config diff")

    init("--maxmemory 1gb --open-lookups --durability sync")
    first.run("scp -r vedette-fleet/10.0.0.4 10.0.0.4:")
    refusal = fourth.attempt("./10.0.0.4/install")
    assert refusal.returncode == 1 and "systemctl disable --now vedette-proxy@mymaster" in refusal.stderr
    fourth.run("systemctl disable --now vedette-proxy@mymaster")
    assert "proxy-mymaster.env: removed" in install_again(fourth)
    assert UNCHANGED in install_again(fourth)
    assert not fourth.succeeds("ls /etc/vedette/proxy-*.env")

    for number in (1, 2):
        first.write("bucket.env", f"AWS_ACCESS_KEY_ID=key{number}\nAWS_SECRET_ACCESS_KEY=secret\nAWS_ENDPOINT_URL=http://127.0.0.1:9\n")
        init(f"--maxmemory 1gb --open-lookups --durability sync --archive s3://bucket{number}/a --archive-credentials bucket.env --update-secrets")
        first.run("scp -r vedette-fleet/10.0.0.4 10.0.0.4:")
        fourth.run("./10.0.0.4/install --no-start")
        assert f"key{number}" in fourth.read("/etc/credstore/vedette.archive-mymaster")
    fourth.run("sed -i s/key2/own/ /etc/credstore/vedette.archive-mymaster; ./10.0.0.4/install --no-start")
    assert "own" in fourth.read("/etc/credstore/vedette.archive-mymaster")

    fourth.power_off()

    def names_only_host_replacement() -> bool:
        text = " ".join(first.attempt("vedette status").stdout.split())
        return "vedette host replace 10.0.0.4 NEW-HOST" in text and "replica forget" not in text and "peer remove" not in text

    wait_until("the remedies for the lost host name `host replace`", names_only_host_replacement)
