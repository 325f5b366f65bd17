"""Each run of trials removes what killed trials have left on the machine."""

import contextlib
import shutil
import time
from pathlib import Path

from worker.runtime.resources import cgroups

NAME = "shoal-doctor-"
"""The names of trials' folders and cgroups begin with this prefix."""
DEVICE = "shsdoctor"
"""The names of trials' wireguard-go devices, whose control sockets are files, begin with this prefix."""
CONTROL = Path("/var/run/wireguard")
_OLD = 60
"""Seconds after which no trial is under way any more."""


def place_of(data_root: Path) -> Path:
    """Return the data root, or its nearest parent that exists."""
    while not data_root.is_dir():
        data_root = data_root.parent
    return data_root


def sweep(data_root: Path, run: Path = Path("/run")) -> None:
    """Remove the leftovers that are too old to belong to a running trial."""
    groups = cgroups.detect()
    for path in (*place_of(data_root).glob(f".{NAME}*"), *run.glob(f"{NAME}*"), *CONTROL.glob(f"{DEVICE}*")):
        with contextlib.suppress(OSError):  # another doctor removes it, too
            if time.time() - path.lstat().st_mtime < _OLD:
                continue
            if path.is_dir():
                groups.remove(f"/{path.name}")
                shutil.rmtree(path)
            else:
                path.unlink()
