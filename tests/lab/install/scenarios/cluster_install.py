"""A cluster without TLS on host names: installed in reverse order, then every host reboots."""

import json
import time

from tests.lab.hosts import SystemdFleet, wait_until

CLI = "REDISCLI_AUTH=$(cat /etc/vedette/secrets/data.pass) redis-cli -c"
KEYS = [f"key{number}" for number in range(12)]


def has_all_keys(host):
    return host.attempt("; ".join(f"{CLI} GET {key}" for key in KEYS)).stdout.split() == KEYS


with SystemdFleet() as fleet:
    first = fleet.hosts[0]
    summary = json.loads(first.run("vedette init --hosts host1,host2,host3 --shards 3 --json", quiet=True))
    assert [group["master"] for group in summary["groups"]] == ["host1:6379", "host2:6380", "host3:6381"]
    for host in reversed(fleet.hosts):
        # Debian's installer maps a machine's own name to this address.
        host.run(f"sed -i 's/^{host.address} /127.0.1.1 /' /etc/hosts", quiet=True)
        first.run(f"scp -r vedette-fleet/{host.name} {host.name}:", quiet=True)
        output = host.run(f"./{host.name}/install")
        if host is not first:
            assert "No answer yet" in output
            # Longer than down-after, so that the absent hosts count as down.
            time.sleep(7)
    fleet.wait_until_healthy()
    first.run("vedette status; vedette cluster status")
    # A load balancer asks by IP address, also on the host whose name resolves to loopback.
    lookup = "curl -fsS http://127.0.0.1:26380/master/shard-1"
    name = json.loads(first.run(lookup))["address"].split(":")[0]
    (master,) = (host for host in fleet.hosts if host.name == name)
    wait_until("the master passes its health check", lambda: master.succeeds(f"{lookup}?address={master.address}:6379"))
    for key in KEYS:
        assert first.run(f"{CLI} SET {key} {key}", quiet=True) == "OK\n"
    assert has_all_keys(fleet.hosts[1])

    for host in fleet.hosts:
        host.power_off()
    for host in fleet.hosts:
        host.power_on()
    fleet.wait_until_healthy()
    wait_until("every key is back", lambda: has_all_keys(fleet.hosts[2]))
