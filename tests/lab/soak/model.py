"""What must be in force on the fleet. The steps change it as the manual promises, and the checks compare it with every server."""

import copy
from dataclasses import dataclass, field

GROUP = "mymaster"
SERVER_PORT, SENTINEL_PORT, HOST_PROXY_PORT = 6379, 26379, 6378
REPLICATION_USER = "replicator"
# The data settings that the steps change, and their values in the form of CONFIG GET.
SETTINGS = {
    "maxmemory": ["536870912", "1073741824", "2147483648"],
    "maxmemory-samples": ["3", "7", "10"],
    "slowlog-max-len": ["32", "64", "256"],
    "notify-keyspace-events": ["xE", "eE"],
}


@dataclass(frozen=True)
class Logins:
    """What the applications are configured with."""

    data_password: str
    sentinel_password: str
    ca: str


@dataclass(frozen=True)
class User:
    password: str
    keys: str
    is_enabled: bool = True
    # A user of the servers' files is not shared until an ACL command changes it, and no backup has it until then.
    is_shared: bool = True


@dataclass
class Contents:
    """What a backup carries."""

    # The lists of the client that have been judged. Nothing writes to them any more.
    lists: dict[str, list[str]] = field(default_factory=dict)
    users: dict[str, User] = field(default_factory=dict)
    # The overrides of `vedette config set`.
    settings: dict[str, str] = field(default_factory=dict)


@dataclass
class Model(Contents):
    # What the servers' files define.
    file_users: set[str] = field(default_factory=set)
    file_settings: dict[str, str] = field(default_factory=dict)
    # The values of writes that got no reply and had not run when they were judged. They can still run, as from a proxy that was cut off.
    unanswered: set[str] = field(default_factory=set)
    down_after_ms: int = 2000
    # The sentinels' own settings from `vedette config set`, which no file names.
    group_settings: dict[str, str] = field(default_factory=dict)
    has_open_lookups: bool = False
    backup: Contents | None = None

    def contents(self) -> Contents:
        shared = {name: user for name, user in self.users.items() if user.is_shared}
        return copy.deepcopy(Contents(self.lists, shared, self.settings))
