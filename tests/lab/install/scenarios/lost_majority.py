"""Two of three sentinels are lost. The steps in the manual and those that Vedette prints restore the fleet."""

import re

from tests.lab.hosts import SystemdFleet, blocks, wait_until

PAGE = "docs/troubleshooting.md"

with SystemdFleet() as fleet:
    fleet.install("--tls")
    first, *others = fleet.hosts
    for host in others:
        host.run(f"systemctl stop vedette-sentinel@{host.number}")

    stop, recover, start, _ = blocks(PAGE, "Recovering from the loss of a majority")[0].splitlines()
    output = first.run(f"{stop}\n{recover} --yes\n{start}")
    status = re.search(r"vedette status .*", output)[0]

    def problems():
        return re.findall(r"^(?:CRITICAL|WARNING) +(\S+)", first.attempt(status).stdout, re.MULTILINE)

    wait_until("the printed status command asks only for replacements", lambda: problems() == ["sentinels-not-replaced"])

    for host in others:
        host.run(blocks("docs/install-by-hand.md", "A lost directory")[0].replace("3", str(host.number)))
    wait_until("every sentinel votes", lambda: first.attempt("vedette peer list").stdout.count(" voter ") == 2)
    fleet.wait_until_healthy()
