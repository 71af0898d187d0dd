"""Four IPv6 hosts with TLS. The non-voter is installed first and the master last."""

import time

from tests.lab.hosts import SystemdFleet

with SystemdFleet(count=4) as fleet:
    first, last = fleet.hosts[0], fleet.hosts[-1]
    output = first.run(f"vedette init --tls --name orders --hosts {','.join(h.address6 for h in fleet.hosts)}")
    printed = [line.strip() for line in output.splitlines()]
    first.run("\n".join(line for line in printed if line.startswith("scp ")))
    installs = [line for line in printed if line.endswith("/install")]
    for host, install in reversed(list(zip(fleet.hosts, installs, strict=True))):
        host.run(install)
        time.sleep(3)
    fleet.wait_until_healthy()
    assert last.run("vedette status; vedette peer list").count("non-voter") >= 1
    assert first.run("\n".join(line for line in printed if line.startswith(("export ", "redis-cli ")))) == "OK\n"
    first.run(f"curl -fsS --cacert vedette-fleet/ca/ca.crt 'https://[{last.address6}]:26380/healthz'")
