"""Installs, upgrades, removes and purges the Debian package on a host with a running server and sentinel."""

import os
import re
import shutil

from tests.lab.hosts import SystemdFleet, wait_until

UNITS = "vedette-server@6379 vedette-sentinel@1"
CLI = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli"
FINGERPRINT = "find {} -type f -exec sha256sum {{}} + -printf '%p %m %U %G\\n' | sort"


def check_contents(host):
    assert host.run("dpkg --verify vedette") == ""
    assert "systemd (>= 251)" in host.run("dpkg-query -W -f '${Recommends}' vedette")
    assert host.run("readelf --sections /usr/bin/vedette | grep -c 'symtab\\|debug_' || true").strip() == "0"
    host.run("getent group vedette; vedette check /usr/share/doc/vedette/examples/*")
    listed = host.run("vedette --help", quiet=True).split("Usage:")[1].split("Options:")[0]
    commands = re.findall(r"^  (\S+)", listed, re.MULTILINE)
    assert "check" in commands, commands
    host.run(f"man -w vedette vedette-peer-replace {' '.join(f'vedette-{name}' for name in commands)}", quiet=True)
    host.run("bash -n /usr/share/bash-completion/completions/vedette; zsh -n /usr/share/zsh/vendor-completions/_vedette")
    assert "status" in host.run("fish -c 'complete -C \"vedette sta\"'")
    notices = host.read("/usr/share/doc/vedette/copyright")
    for holder in ("Lua.org", "Tokio Contributors", "Salvatore Sanfilippo", "Microsoft Corporation", "Brian Smith"):
        assert holder in notices, holder


with SystemdFleet(count=1, binary=False) as fleet:
    (host,) = fleet.hosts
    shutil.copy(os.environ["OLD_PACKAGE"], host.home / "old.deb")
    shutil.copy(os.environ["NEW_PACKAGE"], host.home / "new.deb")
    # Container images have dpkg skip documentation and forbid service actions; a real host does neither.
    host.run("rm -f /etc/dpkg/dpkg.cfg.d/* /usr/sbin/policy-rc.d")

    host.run("dpkg -i old.deb")
    assert host.run("systemctl list-units --all --no-legend 'vedette-*'") == "", "installation starts nothing"
    check_contents(host)

    host.run(
        f"""
        mkdir /etc/vedette/secrets
        echo test-password | install -m 640 -g vedette /dev/stdin /etc/vedette/secrets/data.pass
        sed 's/^# \\(.*-file \\)/\\1/' /usr/share/doc/vedette/examples/server.conf > /etc/vedette/server-6379.conf
        cp /usr/share/doc/vedette/examples/sentinel.yaml /etc/vedette/sentinel-1.yaml
        mkdir /etc/systemd/system/vedette-server@.service.d
        printf '[Service]\\nSupplementaryGroups=vedette\\n' > /etc/systemd/system/vedette-server@.service.d/group.conf
        vedette check /etc/vedette/*.conf /etc/vedette/*.yaml
        systemctl enable --now {UNITS}
        """
    )
    # The example sentinel has no majority on one host, so the server stays unsupervised.
    assert "until sentinels supervise it" in host.attempt(f"{CLI} set key value").stdout
    host.run(f"sed -i '/^require-supervision/s/yes/no/' /etc/vedette/server-6379.conf; systemctl restart {UNITS}")
    assert host.run(f"{CLI} set key value").strip() == "OK"
    configuration = host.run(FINGERPRINT.format("/etc/vedette"), quiet=True)
    processes = host.run(f"systemctl show -p MainPID -p ActiveState {UNITS}")

    assert "keep the old version" in host.run("dpkg -i new.deb")
    # As Ubuntu runs it after every apt command. It must see the outdated units, and leave them running.
    deferred = host.run("needrestart -l -r a 2>&1").partition("deferred")[2]
    assert all(unit in deferred for unit in UNITS.split()), deferred
    assert host.run("dpkg-query -W vedette").strip().endswith("+upgrade1")
    assert host.run(f"systemctl show -p MainPID -p ActiveState {UNITS}") == processes, "an upgrade restarts nothing"
    assert host.run(f"{CLI} get key").strip() == "value"
    host.run(f"systemctl restart {UNITS}")
    wait_until("the new version has the data", lambda: host.attempt(f"{CLI} get key").stdout == "value\n")

    host.run("dpkg --remove vedette; test ! -e /usr/bin/vedette")
    assert not host.succeeds("pgrep -x vedette"), "removal stops the units"
    data = host.run(FINGERPRINT.format("/var/lib/vedette/*/"), quiet=True)
    assert "raft.redb" in data and "appendonly" in data, data
    host.run("dpkg --purge vedette; getent group vedette; test ! -e /usr/share/doc/vedette")
    assert host.run(FINGERPRINT.format("/var/lib/vedette/*/"), quiet=True) == data
    assert host.run(FINGERPRINT.format("/etc/vedette"), quiet=True) == configuration

    host.run(f"dpkg -i new.deb; systemctl start {UNITS}")
    wait_until("the data survived the purge", lambda: host.attempt(f"{CLI} get key").stdout == "value\n")
