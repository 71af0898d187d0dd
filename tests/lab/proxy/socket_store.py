"""Holds a listening socket for a program, as systemd does, and restarts the program on SIGHUP: socket_store.py HOST PORT COMMAND..."""

import os
import signal
import socket
import subprocess
import sys

FIRST_PASSED_DESCRIPTOR = 3


def main() -> None:
    host, port, *command = sys.argv[1:]
    listener = socket.create_server((host, int(port)), backlog=1024)
    os.dup2(listener.fileno(), FIRST_PASSED_DESCRIPTOR)
    signal.signal(signal.SIGHUP, lambda *_: process.terminate())
    # The lab kills only this process.
    launcher = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", 'LISTEN_PID=$$ LISTEN_FDS=1 exec "$@"', "sh"]
    while True:
        process = subprocess.Popen([*launcher, *command], pass_fds=[FIRST_PASSED_DESCRIPTOR])
        if status := process.wait():
            sys.exit(status)


if __name__ == "__main__":
    main()
