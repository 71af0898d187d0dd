"""Checks that the loss of a master's host is detected before down-after, and that no lesser fault is taken for one.

The fleet is that of `vedette init --tls` on three hosts, and a client writes throughout. Every case verifies that its fault
was in force, and that no confirmed write is lost.

  no-failover/*  The master must stay. The switchover of slow masters is turned off, so that the fault stays on the master.
  failover/*     Down-after is raised to 50 s, and the master must be replaced before that, unless the detection is turned off.
  flapping/*     The host's link is down for 2 s and up for 2 s, repeatedly. The master must move exactly once.

Needs network namespaces, tc, ss, openssl and a C compiler. KEEP=1 keeps the logs of the cases that fail.
"""

from functools import partial

from tests.lab.cases import (
    in_lab,
    lab_option_parser,
    positive,
    prepare_labs,
    run_cases,
    select,
)
from tests.lab.host_loss import cases

# Longer than the default down-after, so that a fault must be harmless to both kinds of detection.
SECONDS_MIN = 7
LOSS_PERCENTS = [2, 10]


def main() -> int:
    parser = lab_option_parser(__doc__)
    parser.add_argument("--seconds", type=positive, default=SECONDS_MIN, metavar="S", help=f"length of each fault (default and minimum: {SECONDS_MIN})")
    parser.add_argument("--loss", type=positive, action="append", metavar="PERCENT", help="packet loss to test; may be repeated (default: 2 and 10)")
    options = parser.parse_args()
    if options.seconds < SECONDS_MIN or max(options.loss or LOSS_PERCENTS) > 99:
        parser.error(f"--seconds must be at least {SECONDS_MIN}, and --loss below 100")
    table = cases.table(options.loss or LOSS_PERCENTS)
    names = select(parser, options, table)
    prepare_labs(options.peer)
    return run_cases(names, options, lambda name: in_lab(partial(cases.run, table[name], options.seconds)))
