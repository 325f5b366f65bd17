"""Finds a playground's condition, and the command to suggest next.

Two empty files in its folder tell it, so that they can be made on a full disk too: `.unfinished` stands while
`up` or `down` is at work, and stays when it is interrupted; `.disposable` says that the hosts' state is worth
nothing, since their first `up` never ended or `down` has begun to remove it.
"""

import errno
import os
import shlex
import shutil
import sys
from collections.abc import Collection
from enum import StrEnum
from pathlib import Path

from cluster.errors import InvalidArgument
from shoal.tools.playground.layout import CLIENT, UNDERLAY, USUAL_DIRECTORY, Layout, Settings

MIN_FREE_BYTES = 64 << 20
"""`up` refuses to begin with fewer free bytes than this."""


class Condition(StrEnum):
    """A condition says whether a playground exists and runs; see `Playground.condition`."""

    NONE = "none"
    """There is no playground."""
    WHOLE = "whole"
    """The playground is up. Single hosts may be off, or their daemons."""
    HALF_MADE = "half-made"
    """An `up` or `down` was interrupted or is at work, or a part without which no host works has died."""
    OFF = "off"
    """The hosts' state is there and none runs: after `down --keep`, or a restart of the machine."""


def judge(layout: Layout, running: Collection[str]) -> Condition:
    """Return a playground's condition, given the parts of it that run."""
    if layout.unfinished.exists() or layout.disposable.exists():
        return Condition.HALF_MADE
    if running:
        return Condition.WHOLE if {UNDERLAY, CLIENT} <= set(running) else Condition.HALF_MADE
    return Condition.OFF if layout.settings.exists() else Condition.NONE


def to_type(directory: Path, *arguments: str) -> str:
    """Return the command line for the user to type to run `shoal playground WORDS…` on this playground."""
    own = Path(sys.executable).with_name("shoal")
    on_path = shutil.which("shoal")
    program = "shoal" if on_path and (not own.exists() or os.path.samefile(on_path, own)) else str(own)
    place = [] if directory == USUAL_DIRECTORY else ["--dir", str(directory)]
    sudo = ["sudo"] if "SUDO_UID" in os.environ or os.geteuid() != 0 else []
    return shlex.join([*sudo, program, "playground", arguments[0], *place, *arguments[1:]])


def explained(error: OSError, directory: Path) -> str:
    """Return the message for an OS error, with its remedy where there is one."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return (
            f"the disk is full ({error}): free some space and repeat the command, or remove the playground "
            f"with `{to_type(directory, 'down')}`"
        )
    return f"{error}; see what `{to_type(directory, 'ls')}` says, or begin anew with `down` and `up`"


def check_quorum(directory: Path, before: Settings, wanted: Settings) -> None:
    """Refuse to restart a kept cluster with too few of its managers for a quorum.

    Raises:
        InvalidArgument: says how to take it up, and how to begin anew.
    """
    present = min(wanted.hosts, before.managers)
    if not (before.managers and wanted.managers) or present > before.managers // 2:
        return
    again = to_type(directory, "up", "--hosts", str(before.hosts), "--managers", str(before.managers))
    raise InvalidArgument(
        f"{directory} holds a cluster with {before.managers} managers, of which {present} can't decide "
        f"anything: take it up with `{again}`, or remove it first with `{to_type(directory, 'down')}`"
    )
