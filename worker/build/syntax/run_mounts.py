"""Parses the mounts of RUN. Format: the Dockerfile reference, "RUN --mount"."""

import csv
import re
from typing import Any

import msgspec

from cluster.errors import InvalidArgument
from cluster.values import quantities
from worker.build.syntax.dockerfile import Instruction
from worker.images.changes import Expander

KINDS = ("bind", "cache", "tmpfs", "secret", "ssh")
SHARINGS = ("shared", "private", "locked")

_ALIASES = {"src": "source", "dst": "target", "destination": "target", "ro": "readonly", "rw": "readwrite"}
_BOOLEANS = {"": True, "true": True, "1": True, "t": True, "false": False, "0": False, "f": False}
_OWNED = ("cache", "secret", "ssh")


class RunMount(msgspec.Struct, frozen=True, kw_only=True):
    """A RunMount is one `--mount`. `origin` is its source stage or image; empty: the build context."""

    kind: str = "bind"
    target: str = ""
    """The target is relative to the working directory, which is also the default for files."""
    source: str = ""
    origin: str = ""
    read_only: bool = True
    id: str = ""
    sharing: str = "shared"
    required: bool = False
    size: int = 0
    mode: int | None = None
    uid: int = 0
    gid: int = 0
    env: str | None = None
    """A secret goes into this environment variable; empty: one with the secret's name."""

    @property
    def reads_files(self) -> bool:
        """Return whether the mount shows files of its source, which are then an input of the step."""
        return self.kind == "bind" or (self.kind == "cache" and bool(self.origin))


def sources(instruction: Instruction) -> list[str]:
    """Return the stages and images that an instruction's mounts come from."""
    names = [_options(text).get("from", "") for text in instruction.values("mount")]
    for name in names:
        if "$" in name.rstrip("$"):
            raise InvalidArgument("'from' doesn't support variable expansion, define alias stage instead")
    return [name for name in names if name]


def mounts_of(instruction: Instruction, expander: Expander) -> list[RunMount]:
    """Return the mounts of a RUN. Raises InvalidArgument."""
    return [_mount(_options(text), expander) for text in instruction.values("mount")]


def _options(text: str) -> dict[str, str]:
    """`type=cache,target=/x,…`, with quotes as in CSV."""
    options = {}
    for field in next(csv.reader([text]), []):
        key, _, value = field.partition("=")
        key = key.strip().lower()
        options[_ALIASES.get(key, key)] = value
    return options


def _mount(options: dict[str, str], expander: Expander) -> RunMount:
    options = {key: value if key == "from" else expander.one(value) for key, value in options.items()}
    kind = options.pop("type", "bind").lower()
    if kind not in KINDS:
        raise InvalidArgument(f'unsupported mount type "{kind}": write one of {", ".join(KINDS)}')
    settings: dict[str, Any] = {"kind": kind, "read_only": kind not in ("cache", "tmpfs")}
    for key, value in options.items():
        match key:
            case "source" | "target" | "id" | "env":
                settings[key] = value
            case "from":
                settings["origin"] = value
            case "readonly":
                settings["read_only"] = _boolean(key, value)
            case "readwrite":
                settings["read_only"] = not _boolean(key, value)
            case "required" if kind in ("secret", "ssh"):
                settings[key] = _boolean(key, value)
            case "sharing" if kind == "cache" and value.lower() in SHARINGS:
                settings[key] = value.lower()
            case "sharing" if kind == "cache":
                raise InvalidArgument(f'unsupported sharing value "{value}": write {", ".join(SHARINGS)}')
            case "size" if kind == "tmpfs":
                settings[key] = quantities.size(value)
            case "mode" if kind in _OWNED:
                settings[key] = _number(key, value, 8)
            case "uid" | "gid" if kind in _OWNED:
                settings[key] = _number(key, value, 10)
            case _:
                raise InvalidArgument(f"unexpected key '{key}' for mount type '{kind}'")
    mount = RunMount(**settings)
    _check(mount)
    return mount


def _check(mount: RunMount) -> None:
    """Refuse options that ask for other content than the mount would get."""
    if mount.kind == "secret" and not (mount.source or mount.target or mount.id):
        raise InvalidArgument("invalid secret mount. one of source, target required")
    if mount.kind == "secret" and mount.source and mount.id:
        raise InvalidArgument("both source and id can't be set")
    if mount.kind == "secret" and mount.origin:
        raise InvalidArgument("secret mount should not have a from")
    if mount.kind == "ssh" and mount.source:
        raise InvalidArgument("ssh does not support source")


def _boolean(key: str, value: str) -> bool:
    if value.lower() not in _BOOLEANS:
        raise InvalidArgument(f"invalid value for {key}: {value}")
    return _BOOLEANS[value.lower()]


def _number(key: str, value: str, base: int) -> int:
    if not re.fullmatch("[0-7]+" if base == 8 else "[0-9]+", value) or int(value, base) >= 1 << 32:
        raise InvalidArgument(f"invalid value {value} for {key}")
    return int(value, base)
