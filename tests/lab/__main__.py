"""Runs one suite: python3 -m tests.lab SUITE [OPTION...]"""

import importlib
import signal
import sys

# Each module has a `main`. They are imported on demand, so that one suite does not need the files of another.
SUITES = {
    "chaos": ("chaos.run", "single faults on bundled servers, stock servers and Redis Sentinel"),
    "durability": ("chaos.durability", "linearizability in one durability mode, also across power cuts"),
    "incidents": ("chaos.incidents", "reboots, lost hosts and power cuts with default settings"),
    "routine": ("chaos.routine", "a power cut or a partition after each routine step"),
    "flaws": ("chaos.flaws", "the status and the forecast of a fleet with a hidden flaw"),
    "false-alarms": ("chaos.false_alarms", "the problems that routine work and load raise"),
    "host-loss": ("host_loss.run", "the early detection of a lost host, and the faults that must not trigger it"),
    "live-drills": ("chaos.live_drills", "live drills beside an application"),
    "workers": ("workers.run", "job queues through role changes, beside Redis Sentinel"),
    "examples": ("examples.run", "the client code of the manual, through crashes, hangs and lost hosts"),
    "proxy-clients": ("proxy.clients", "what client libraries notice behind the proxy"),
    "proxy-recipes": ("proxy.recipes", "the documented settings of frameworks behind the proxy"),
    "upgrade": ("upgrade.run", "upgrades from the last release, and rollbacks"),
    "compatibility": ("upgrade.compatibility", "the last release's own scenarios on today's program"),
    "stopped-fleets": ("upgrade.stopped_fleets", "the stored files of every release"),
    "install": ("install.run", "the guides, on hosts with systemd"),
    "package": ("install.package", "the Debian package, the tarball and cargo install"),
    "kubernetes": ("kubernetes.run", "the image, the compose file and the Helm chart"),
    "soak": ("soak.run", "a long history of operations and incidents on one installation"),
    "explore": ("explore", "searches with new inputs, for a given time"),
}


def main() -> int | None:
    name = sys.argv.pop(1) if len(sys.argv) > 1 else "--help"
    if name not in SUITES:
        rows = "".join(f"  {suite:16}{purpose}\n" for suite, (_, purpose) in SUITES.items())
        print(f"{__doc__}\n\n{rows}\nEach suite has --help. VEDETTE_BIN names the program to test (default: a new release build).")
        return 0 if name in ("-h", "--help") else f"There is no suite {name}."
    sys.argv[0] = f"tests.lab {name}"
    sys.stdout.reconfigure(line_buffering=True)
    # An exception unwinds through `finally`, which ends the child processes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    return importlib.import_module(f"tests.lab.{SUITES[name][0]}").main()


sys.exit(main())
