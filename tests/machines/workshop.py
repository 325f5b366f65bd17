"""Where the machines' parts are made and kept: a cache, and trees of files that commands run in."""

import hashlib
import inspect
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from fcntl import LOCK_EX, flock
from pathlib import Path

CACHE = Path(os.environ.get("SHOAL_MACHINES", "/var/cache/shoal/machines"))
OTHERS_KEPT = 3


@contextmanager
def workshop() -> Iterator[Path]:
    """The cache, for one run at a time, without what killed ones left in it."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        flock(lock, LOCK_EX)
        for left in CACHE.glob("making-*"):
            shutil.rmtree(left)
        yield CACHE


@contextmanager
def scratch() -> Iterator[Path]:
    """A folder in the cache that is gone afterwards, unless it was given another name."""
    folder = Path(tempfile.mkdtemp(prefix="making-", dir=CACHE))
    folder.chmod(0o755)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def kept(kind: str, *parts: object) -> Path:
    """Where what is made of these parts is kept; a function counts with its source.

    Of the others of its kind, only those that were used last stay: they may be another working tree's.
    """
    text = "\n".join(inspect.getsource(part) if callable(part) else repr(part) for part in parts)
    place = CACHE / f"{kind}-{hashlib.sha256(text.encode()).hexdigest()[:16]}"
    if place.exists():
        os.utime(place)
    others = sorted(set(CACHE.glob(f"{kind}-*")) - {place}, key=os.path.getmtime)
    for other in others[:-OTHERS_KEPT]:
        shutil.rmtree(other)
    return place


def in_root(root: Path, script: str) -> None:
    """Run a script in a tree, with namespaces that go with it."""
    alone = ("unshare", "--mount", "--pid", "--fork", "--kill-child", f"--root={root}", "--mount-proc")
    clean = ("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root")
    run(*alone, *clean, "DEBIAN_FRONTEND=noninteractive", "sh", "-euc", script)


def run(*command: str) -> None:
    """Run a command. Raises RuntimeError with the end of what it printed."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout[-5000:]}")


def output(*command: str) -> str:
    """What a command prints."""
    return subprocess.check_output(command, text=True)
