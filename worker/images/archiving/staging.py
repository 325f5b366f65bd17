"""Stages the changes of a container or a build step as a layer. It blocks."""

import errno
import os
import stat
from contextlib import closing
from pathlib import Path

from worker.images.layers import Layer
from worker.images.tar.tar_split import describe, recorded
from worker.images.tar.unpack import Limits, Unpacked, unpack_tar
from worker.images.tar.upper import Upper, tar_of


def make_layer(files: Upper, staging: Path, limits: Limits, take: bool) -> Layer:
    """Stage an upper directory, which is moved with `take` and else copied. Raises InvalidImage, OSError."""
    place, parts = staging / "d", staging / "parts"
    if take and _moved(files.folder, place):
        made = describe(place, files.places, parts, limits)
    else:
        made = _copy(files, place, parts, limits)
    return Layer(made.diff_id, made.tar_bytes, made.size, "", 0)


def _copy(files: Upper, place: Path, parts: Path, limits: Limits) -> Unpacked:
    """Unpack the files' tar, and hash and split it in the same pass."""
    with closing(tar_of(files)) as pieces, recorded(parts) as record:
        made = unpack_tar(lambda _: next(pieces, b""), place, limits=limits, listener=record)
    return made if record.whole else describe(place, (), parts, limits)


def _moved(folder: Path, place: Path) -> bool:
    """Put a folder in the place of an empty one; False when that is on another file system."""
    info = place.stat()
    try:
        folder.rename(place)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    os.chown(place, info.st_uid, info.st_gid)
    place.chmod(stat.S_IMODE(info.st_mode))  # a layer says nothing of the root itself
    return True
