"""What a key takes of memory, by type: many small ones, and one large collection of each.

    python3 -m benches.memory.per_key [--keys 1000000] [--only string,hash]

The same commands go to `vedette server`, to redis-server and, where it is installed, to valkey-server, each freshly started for every row. Two figures each,
divided by the keys (or by the elements of the one large collection): what the process takes of the machine
(resident memory, which is what one pays for) and what it says it uses (used_memory). A server without a command that
a row needs is skipped in that row.
"""

import argparse
import os
import shutil
import socket
import subprocess
import tempfile
import time

from benches.lib.local import ask, data_servers, free_ports, peers
from tests.lab.resp import wait_for
from tests.lab.programs import build_vedette

BATCH = 500


def command(*words):
    out = ["*%d\r\n" % len(words)]
    out.extend("$%d\r\n%s\r\n" % (len(word), word) for word in words)
    return "".join(out)


def key(n):
    return "key:%09d" % n


def member(n):
    return "member:%07d" % n


def expiring_hash(name: str, fields: dict[str, str]) -> str:
    pairs = [word for pair in fields.items() for word in pair]
    return command("HSET", name, *pairs) + command("HPEXPIRE", name, "100000000", "FIELDS", str(len(fields)), *fields)


# What is asked for the n-th key, or for the n-th element of one large collection.
SMALL = {
    "string, 10 bytes": lambda n: command("SET", key(n), "v%09d" % n),
    "string, number": lambda n: command("SET", key(n), str(n)),
    "string, 100 bytes": lambda n: command("SET", key(n), "%0100d" % n),
    "string, 10 bytes, with a time": lambda n: command("SET", key(n), "v%09d" % n, "EX", "100000"),
    "list of 5": lambda n: command("RPUSH", key(n), *[member(i) for i in range(5)]),
    "set of 5 numbers": lambda n: command("SADD", key(n), *[str(n % 1000 + i) for i in range(5)]),
    "set of 5 words": lambda n: command("SADD", key(n), *[member(i) for i in range(5)]),
    "hash of 5": lambda n: command("HSET", key(n), *[w for i in range(5) for w in ("field%d" % i, member(i))]),
    "hash of 5, every field expiring": lambda n: expiring_hash(key(n), {"field%d" % i: member(i) for i in range(5)}),
    "sorted set of 5": lambda n: command("ZADD", key(n), *[w for i in range(5) for w in (str(n % 1000 + i), member(i))]),
    "stream of 2": lambda n: command("XADD", key(n), "1-1", "field", member(n)) + command("XADD", key(n), "1-2", "field", member(n)),
    "HyperLogLog of 10": lambda n: command("PFADD", key(n), *[member(n + i) for i in range(10)]),
}
LARGE = {
    "one list": lambda n: command("RPUSH", "large", member(n)),
    "one set of numbers": lambda n: command("SADD", "large", str(n)),
    "one set of words": lambda n: command("SADD", "large", member(n)),
    "one hash": lambda n: command("HSET", "large", "field:%07d" % n, member(n)),
    "one hash, every field expiring": lambda n: expiring_hash("large", {"field:%07d" % n: member(n)}),
    "one sorted set": lambda n: command("ZADD", "large", str(n * 7 % 1000003), member(n)),
    "one stream": lambda n: command("XADD", "large", "%d-1" % (n + 1), "field", member(n)),
}


def resident(pid):
    with open("/proc/%d/status" % pid) as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmRSS:"))


class Server:
    def __init__(self, name, program, folder):
        self.name = name
        (self.port,) = free_ports(1)
        os.makedirs(folder)
        rest = ["--port", str(self.port), "--dir", folder, "--save", ""]
        self.process = subprocess.Popen(program + rest, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_for("%s to answer" % name, lambda: ask(self.port, "PING") == "PONG", 20)
        time.sleep(0.3)
        self.before = self.sizes()
        self.socket = socket.create_connection(("127.0.0.1", self.port), timeout=120)

    def sizes(self):
        text = ask(self.port, "INFO", "memory", timeout=60)
        return resident(self.process.pid), int(text.split("used_memory:")[1].split()[0])

    def send(self, data):
        """Sends a batch and a PING, whose reply marks the end of the batch's replies."""
        self.socket.sendall(data + command("PING").encode())

    def settle(self) -> bool:
        """Reads the replies to one batch. Returns False if the server lacks one of its commands."""
        replies = b""
        while not replies.endswith(b"+PONG\r\n"):
            data = self.socket.recv(1 << 16)
            if not data:
                raise RuntimeError("%s closed the connection" % self.name)
            replies += data
        errors = [line for line in replies.splitlines() if line.startswith(b"-")]
        if errors and not errors[0].startswith(b"-ERR unknown command"):
            raise RuntimeError("%s: %r" % (self.name, errors[0]))
        return not errors

    def grown(self):
        # What is freed and given back a moment later is not needed by anybody.
        time.sleep(1.2)
        return [after - before for after, before in zip(self.sizes(), self.before)]

    def end(self):
        self.process.kill()
        self.process.wait()


def measure(ask_for, count, folder):
    servers = [Server(name, program, os.path.join(folder, name)) for name, program in data_servers().items()]
    try:
        able = servers
        for begin in range(0, count, BATCH):
            data = "".join(ask_for(n) for n in range(begin, min(begin + BATCH, count))).encode()
            for server in able:
                server.send(data)
            able = [server for server in able if server.settle()]
        return [[size / count for size in server.grown()] if server in able else None for server in servers]
    finally:
        for server in servers:
            server.end()
        shutil.rmtree(folder)


def cells(sizes: list[list[float] | None]) -> str:
    """Each server's figures, then the ratio of ours to the smallest of the others."""
    ours, theirs = sizes[0], [size for size in sizes[1:] if size]
    figures = ["%.0f (%.0f)" % tuple(size) if size else "not supported" for size in sizes]
    if not ours or not theirs:
        return " | ".join([*figures, "n/a"])
    ratios = tuple(own / min(others) for own, others in zip(ours, zip(*theirs)))
    return " | ".join([*figures, "%.2f (%.2f)" % ratios])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--only", default="", help="rows whose name holds one of these words, apart by commas")
    options = parser.parse_args()
    build_vedette()
    wanted = [word for word in options.only.split(",") if word]
    rows = [(name, ask_for, "key") for name, ask_for in SMALL.items()]
    rows += [(name, ask_for, "element") for name, ask_for in LARGE.items()]
    text = "\n`python3 -m benches.memory.per_key --keys %d`, %s, %s; bytes for each key or element: resident memory (used_memory).\n\n" % (
        options.keys, time.strftime("%Y-%m-%d"), ", ".join(peers()))
    text += "| | %s | of the least |\n" % " | ".join(data_servers()) + "|" + "---|" * (len(data_servers()) + 2) + "\n"
    print(text, end="", flush=True)
    for name, ask_for, unit in rows:
        if wanted and not any(word in name for word in wanted):
            continue
        # Redis sets four kilobytes aside for each stream.
        count = options.keys // 5 if name.startswith("stream") else options.keys
        sizes = measure(ask_for, count, tempfile.mkdtemp(prefix="vedette-memory-") + "/data")
        row = "| %s, each %s | %s |\n" % (name, unit, cells(sizes))
        print(row, end="", flush=True)


if __name__ == "__main__":
    main()
