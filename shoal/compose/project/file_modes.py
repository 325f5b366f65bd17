"""Give secrets and configs the modes of their files, as Compose does by binding them."""

import os
import sys
from contextlib import suppress
from pathlib import Path

from shoal.compose.project.translation import Translation
from shoal.compose.syntax.long_form import LongReference, LongService
from shoal.compose.syntax.node import Node

_USUAL_ID = 1000
"""A Linux machine's first user has this id, and so has the user of most images that don't run as root."""


def translate(work: Translation) -> None:
    """Set the mode of each reference to a file that names none; for a plain stack, only note it."""
    for name, given in work.services.items():
        for part in ("secrets", "configs"):
            for reference in given.get(part, ()):
                key = reference.get("source", "")
                if "mode" not in reference and (file := work.config[part].get(key, {}).get("file")):
                    with suppress(OSError):  # its reader reports it
                        _keep_mode(work, name, reference, Path(file).stat(), work.files.at(part, key, "file"))


def _keep_mode(
    work: Translation, name: str, reference: LongReference, status: os.stat_result, node: Node
) -> None:
    mode = status.st_mode & 0o755 | 0o400  # who else may write depends on the umask of a checkout
    private = not mode & 0o004
    if work.safe:
        reference["mode"] = mode
        if private:
            set_owner(work, name, reference, (status.st_uid, status.st_gid), node)
    elif private or mode & 0o111:
        work.note(
            name,
            node,
            f"{node.value} has the mode {mode:04o}, but 0444 in the container. To keep the mode, set `mode` "
            "in the service, or write `x-shoal: {defaults: safe}` at the top",
        )


def set_owner(
    work: Translation, name: str, reference: LongReference, ids: tuple[int, int], node: Node
) -> None:
    """Give a file that others may not read an owner; `ids` are its user and group on this machine."""
    given = work.services[name]
    uid, gid = _owner(given, *ids)
    reference.setdefault("gid", str(gid))
    if "uid" not in reference:
        reference["uid"] = str(uid)
        if _user_id(given) is None:
            readers = f"root and user {uid}" if uid else "root"
            work.note(
                name,
                node,
                f"a file that is not world-readable here is readable only by {readers} in the container. If "
                "the program runs as another user, set `user` to that user's numeric ID",
            )


def _user_id(given: LongService) -> int | None:
    user = given.get("user", "").partition(":")[0]
    return 0 if user == "root" else int(user) if user.isascii() and user.isdecimal() else None


def _owner(given: LongService, uid: int, gid: int) -> tuple[int, int]:
    """Return the service's user if its id is known, or else the file's. The ids of the person who deploys
    differ between machines, and mean nothing in an image."""
    if sys.platform != "win32":
        uid = _USUAL_ID if uid and uid == os.getuid() else uid
        gid = _USUAL_ID if gid and gid == os.getgid() else gid
    return uid if (user := _user_id(given)) is None else user, gid
