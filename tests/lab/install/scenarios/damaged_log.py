"""A sentinel unit whose Raft log is damaged rejoins by the steps that its own error message gives."""

import re

from tests.lab.hosts import SystemdFleet, wait_until

FILE = "/etc/vedette/sentinel-3.yaml"

with SystemdFleet() as fleet:
    fleet.install()
    host = fleet.hosts[2]
    host.run("systemctl stop vedette-sentinel@3; echo damaged > /var/lib/vedette/sentinel-3/raft.redb")
    assert not host.succeeds("systemctl start vedette-sentinel@3")
    steps = rf"replace 3 with 4 in {FILE}, .* add `(join: .*?)`; run `(.*?)`; then restart this unit"
    join, command = wait_until("the journal has the steps", lambda: re.search(steps, host.journal())).groups()

    host.write(FILE, re.sub(r"\bid: 3\b", "id: 4", host.read(FILE)) + join + "\n")
    host.run(f"vedette check {FILE}\n{command}\nsystemctl restart vedette-sentinel@3")
    fleet.wait_until_healthy()
    voter = re.compile(r"^ *4 .*voter", re.MULTILINE)
    wait_until("sentinel 4 votes", lambda: voter.search(host.attempt("vedette peer list").stdout))
