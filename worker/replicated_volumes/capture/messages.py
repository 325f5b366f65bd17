"""The commands that shoald sends to a capture's child process, and the replies.

The child answers each command with its output, if any, and then a `Reply`. Everything travels in *frames*,
which consist of a kind (one byte), the length of the content (four bytes), and the content.
"""

import struct
from typing import Literal

import msgspec

FRAME = struct.Struct("!cI")
DATA, MESSAGE = b"d", b"m"


class _Command(msgspec.Struct, frozen=True, tag=True):
    volume: str


class Open(_Command, frozen=True):
    """The command to start capturing the volume in `folder`.

    With `is_flat`, the output is one archive instead of layers. `scratch` is a folder for temporary files,
    and for staged copies that do not fit on the volume's own disk. `pids` are the processes that may write to
    the volume. `synced_at` is None for a live volume. If `folder` is a snapshot, it is a time in ns: all
    earlier writes are in the snapshot.
    """

    folder: bytes
    scratch: bytes
    pids: tuple[int, ...]
    is_flat: bool
    synced_at: int | None = None


class Walk(_Command, frozen=True):
    """The command to write the first layer: the files that are not changing.

    The previous backup's index follows as data.
    """


class Database(msgspec.Struct, frozen=True):
    """A PostgreSQL that was found in a volume. The fields describe its data folder."""

    path: bytes
    device: int
    inode: int
    uid: int
    gid: int
    kind: Literal["postgres"] = "postgres"
    size: int = 0
    """Nothing reads the last two, but a shoald of 0.5.0 needs them from its child during an upgrade."""


class SecondPass(_Command, frozen=True):
    """The command to write the second layer (`Reader.second_pass`).

    `held` are the databases that keep their write-ahead logs, so their data files are read even while they
    change. `pids` are the processes that may write to the volume.
    """

    held: tuple[Database, ...]
    pids: tuple[int, ...]


class CatchUp(_Command, frozen=True):
    """The command to update the temporary copies (the stage) of the files that have changed.

    `held` are the databases that keep their write-ahead logs, so changes to their data files are skipped. If
    a database was in `held` in the previous command but is not now, all its data files are copied.
    `is_frozen` says whether the containers are paused.
    """

    held: tuple[Database, ...]
    pids: tuple[int, ...]
    is_frozen: bool


class Finish(_Command, frozen=True):
    """The command to write the last layer, including the extra files in `added` (content by path).

    With `is_flat`, the layers are consecutive parts of one archive.
    """

    added: dict[bytes, bytes]
    is_flat: bool


class WriteIndex(_Command, frozen=True):
    """The command to write the volume's index."""


Command = Open | Walk | SecondPass | CatchUp | Finish | WriteIndex


class Reply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The child process's answer to a command: an `error`, or the results that apply to that command.

    `is_transient` means that a new capture may succeed despite the error.
    """

    error: str = ""
    is_transient: bool = False
    is_small: bool = False
    databases: tuple[Database, ...] = ()
    paths: int = 0
    """After `CatchUp`: the number of paths examined.

    `size` is then the number of bytes copied or compared.
    """
    size: int = 0
    largest: bytes = b""
    """After `CatchUp`: the path of the largest file that was copied or compared."""
    is_watched: bool = True
    staged: int = 0
    spare: int = 0
    uncopied: bytes = b""
    """After `Finish`: a file of `size` bytes that was in use but did not fit on the stage, or b"".

    `has_changed` says whether that file may have changed after the moment.
    """
    has_changed: bool = False
    reused: tuple[int, ...] = ()
    """After `WriteIndex`: the reused layers' positions in the previous index.

    The new index lists those layers first.
    """


def frame(kind: bytes, content: bytes) -> bytes:
    """Encode `content` as a frame of the given kind, for the pipe between shoald and the child process."""
    return FRAME.pack(kind, len(content)) + content
