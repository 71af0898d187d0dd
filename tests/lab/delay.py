"""Forwards Ethernet frames between two interfaces with a fixed delay.

    delay.py INTERFACE INTERFACE

Each line on standard input sets the one-way delay in milliseconds and is answered with `ok`. Ends when standard input closes.
This replaces `tc netem`, which many kernels for containers and virtual machines do not have.
"""

import collections
import os
import select
import socket
import sys
import time

ETH_P_ALL, SOL_PACKET, PACKET_VNET_HDR = 3, 263, 15
FRAME_BYTES_MAX = 1 << 17


def open_port(interface):
    port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    # veth leaves checksums and segmentation undone. This header carries that state along; without it TCP drops the frames.
    port.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    port.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    port.bind((interface, ETH_P_ALL))
    return port


def main():
    first, second = (open_port(interface) for interface in sys.argv[1:3])
    opposite = {first: second, second: first}
    # One queue, so that frames keep their order when the delay is lowered.
    queue, delay_s = collections.deque(), 0
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        for source in select.select([sys.stdin, first, second], [], [], timeout)[0]:
            if source is sys.stdin:
                line = os.read(sys.stdin.fileno(), 64)
                if not line:
                    return
                delay_s = float(line) / 1000
                print("ok", flush=True)
                continue
            frame, address = source.recvfrom(FRAME_BYTES_MAX)
            if address[2] != socket.PACKET_OUTGOING:
                queue.append((time.monotonic() + delay_s, opposite[source], frame))
        while queue and queue[0][0] <= time.monotonic():
            _, port, frame = queue.popleft()
            port.send(frame)


if __name__ == "__main__":
    main()
