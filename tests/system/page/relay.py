"""A TCP relay on loopback that fails as a reverse proxy or a NAT does."""

import contextlib
import select
import socket
import threading

BAD_GATEWAY = b"HTTP/1.1 502 Bad Gateway\r\nContent-Type: text/html\r\nContent-Length: 11\r\nConnection: close\r\n\r\nBad Gateway"


class Relay:
    def __init__(self, port: int) -> None:
        self.port = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}/"
        # Answers 502 and ends the open responses.
        self.is_failing = False
        self.errors = 0
        # Connections of an earlier generation stay open and pass nothing.
        self.generation = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(client, self.generation), daemon=True).start()

    def serve(self, client: socket.socket, generation: int) -> None:
        with client, socket.create_connection(("127.0.0.1", self.port)) as server, contextlib.suppress(OSError):
            while True:
                is_dropped = generation != self.generation
                source = select.select([client] if is_dropped else [client, server], [], [])[0][0]
                data = source.recv(1 << 16)
                if not data:
                    return
                if self.is_failing:
                    if source is client:
                        client.sendall(BAD_GATEWAY)
                        self.errors += 1
                    return
                if generation == self.generation:
                    (server if source is client else client).sendall(data)
