"""Runs the code blocks of docs/clients.md, word for word, as applications of a `ManualFleet`."""

from dataclasses import dataclass
from pathlib import Path

from tests.lab.apps import libraries
from tests.lab.examples.fleet import ManualFleet
from tests.lab.hosts import blocks
from tests.lab.init_fleet import DETACHED
from tests.lab.programs import TARGET

PAGE = "docs/clients.md"
# Each example leaves a connected `client`. These loops go on to use it, and retry after an error as an application does.
# They print the monotonic time of each acknowledgement, which is the same clock in every process.
PYTHON_WRITER = """
import time, redis
while True:
    try:
        client.incr("KEY")
        print("ack", time.monotonic())
    except redis.RedisError as error:
        print(repr(error))
    time.sleep(0.01)
"""
JAVASCRIPT_WRITER = """
for (;;) {
  await client.incr("KEY").then(() => console.log("ack", Number(process.hrtime.bigint()) / 1e9), (error) => console.log(String(error)));
  await new Promise((resolve) => setTimeout(resolve, 10));
}
"""


@dataclass(frozen=True)
class Language:
    interpreter: tuple[str, ...]
    writer: str


@dataclass(frozen=True)
class Library:
    language: Language
    sentinel_example: list[str]
    proxy_example: list[str]
    # The last two blocks are the worker and the subscriber. Both need the blocks before them.
    waiting: list[str]


PYTHON = Language((libraries.PYTHON, "-u", "-c"), PYTHON_WRITER)
JAVASCRIPT = Language(("node", "--input-type=module", "--eval"), JAVASCRIPT_WRITER)
# The headings are literals, so that check_headings.py finds them.
LIBRARIES = {
    "redis-py": Library(
        PYTHON, blocks(PAGE, "redis-py", "python"), blocks(PAGE, "redis-py through the proxy", "python"), blocks(PAGE, "Waiting with redis-py", "python")
    ),
    "ioredis": Library(
        JAVASCRIPT, blocks(PAGE, "ioredis", "js"), blocks(PAGE, "ioredis through the proxy", "js"), blocks(PAGE, "Waiting with ioredis", "js")
    ),
    "node-redis": Library(
        JAVASCRIPT, blocks(PAGE, "node-redis", "js"), blocks(PAGE, "node-redis through the proxy", "js"), blocks(PAGE, "Waiting with node-redis", "js")
    ),
}
SENTINEL_VARIABLES, PROXY_VARIABLES = blocks(PAGE, "Sentinel clients"), blocks(PAGE, "Through the proxy")


def install_libraries() -> None:
    libraries.install("node-clients")


class Application:
    """A process whose output is read from its log."""

    def __init__(self, fleet: ManualFleet, name: str, argv: list[str], variables: list[str]) -> None:
        self.name, self.log = name, Path(fleet.lab.dir, f"{name}.log")
        if not (modules := Path(fleet.lab.dir, "node_modules")).is_symlink():
            modules.symlink_to(Path(TARGET, "node/node_modules"))
        shell = ["bash", "-e", "-c", "".join(variables) + 'exec "$@"', "bash"]
        self.process = fleet.application.spawn(name, [*DETACHED, *shell, *argv], cwd=fleet.lab.dir)

    def lines(self) -> list[str]:
        """Fails if the process has exited."""
        lines = self.log.read_text().split("\n")[:-1]
        if self.process.poll() is not None:
            raise RuntimeError("\n".join([f"{self.name} has exited", *lines[-20:]]))
        return lines

    def acknowledgements(self) -> list[float]:
        return [float(line.removeprefix("ack ")) for line in self.lines() if line.startswith("ack ")]

    def messages(self) -> list[str]:
        """The lines other than acknowledgements."""
        return [line for line in self.lines() if not line.startswith("ack ")]


def start_writer(fleet: ManualFleet, library: str, name: str, through_proxy: bool) -> Application:
    """It increments the key `name`."""
    it = LIBRARIES[library]
    example, variables = (it.proxy_example, PROXY_VARIABLES) if through_proxy else (it.sentinel_example, SENTINEL_VARIABLES)
    return Application(fleet, name, [*it.language.interpreter, "".join(example) + it.language.writer.replace("KEY", name)], variables)


def start_worker_and_subscriber(fleet: ManualFleet, library: str) -> tuple[Application, Application]:
    """They print each element of the list `jobs`, and each message of the channel `news`."""
    it = LIBRARIES[library]
    *shared, worker, subscriber = it.waiting

    def start(role: str, block: str) -> Application:
        return Application(fleet, f"{library}-{role}", [*it.language.interpreter, "".join([*it.sentinel_example, *shared, block])], SENTINEL_VARIABLES)

    return start("worker", worker), start("subscriber", subscriber)
