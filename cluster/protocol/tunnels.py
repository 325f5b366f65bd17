"""A tunnel is an authorised byte stream from a client, through one manager, to a task on any node.

The manager that the client talks to asks the leader, which checks the caller's right, writes the audit log
and tells the task's node over its session. The node then dials that manager's cluster port. So a tunnel needs
no way into the node, its bytes (frames.py) pass neither the session nor Raft, and an election leaves it open.
"""

from typing import Literal

import msgspec

MAX_LISTED = 2000
MAX_LISTED_IN_FOLDER = 200
"""A listing has at most so many entries, and none from a folder with more than so many."""
TASK_HEADER, NODE_HEADER = "X-Shoal-Task", "X-Shoal-Node"
"""The response that opens a tunnel has the task's name and its node's hostname, percent-encoded."""

Purpose = Literal["exec", "attach", "download", "upload", "list", "forward"]
RIGHT_FOR: dict[Purpose, str] = {
    "exec": "exec",
    "attach": "run",
    "download": "cp",
    "upload": "cp",
    "list": "cp",
    "forward": "forward",
}


class TunnelRequest(
    msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True, forbid_unknown_fields=True
):
    """A request says what a tunnel is for. `Target` is a service, a slot such as `web.2`, or a task."""

    purpose: Purpose
    target: str
    wait: bool = False
    """Wait some seconds for a task to run, if none does."""
    command: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    tty: bool = False
    height: int = 0
    width: int = 0
    path: str = ""
    follow_link: bool = False
    keep_owners: bool = False
    port: int = 0
    dump: bool = False
    """The command is the service's dump or load command, which someone with fewer rights may have set."""
    fetched: dict[str, str] = {}
    """For `list`: the project now has the files of these SHA-256s, by their `ListedFile.path`s."""


class ListedFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """A tunnel for `list` sends a JSON array of these: the entries below the target of a volume's mount."""

    path: str
    """The path is relative to the listed folder, which itself is `.`, and percent-encoded."""
    mode: int
    """The type and the permissions, as in `st_mode`."""
    size: int = 0
    age_seconds: float = 0
    """The entry was last changed so long ago."""
    digest: str = ""
    """The SHA-256 of a regular file that is small enough for a config, and that the client may read."""
    seeded: str = ""
    """The SHA-256 of the config that was last copied to this path."""
    text: bool = False
    unlisted: bool = False
    """A folder's entries are left out: they are too many, or the client may not read them."""
    fetched: str = ""
    """The SHA-256 of what was last fetched from this path into the project."""
    base: str = ""
    """The later one of `seeded` and `fetched`: what the project and the volume last had in common."""
    doubtful: bool = False
    """The file comes from an import or an old backup, and may be older than `base`."""


class Opened(msgspec.Struct, frozen=True):
    """A manager answers a request for a tunnel with its task and node, or with an error and its status."""

    task_id: str = ""
    task_name: str = ""
    node_id: str = ""
    node_name: str = ""
    status: int = 0
    error: str = ""


class Refusal(msgspec.Struct, frozen=True):
    """A node reports what only it could refuse: another user, or a file that the task's user may not use."""

    tunnel: str
    task_id: str
    reason: str
