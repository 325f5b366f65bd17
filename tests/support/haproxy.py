"""HAProxy for tests: this machine's own, or one that is unpacked from Debian's package."""

import atexit
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from cluster.errors import Unavailable
from netplane.relays import http_launch
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.demo.packages import download, unpack
from shoal.tools.playground.boxes import base_environment, default_daemon


@cache
def _unpacked() -> Path:
    """Return a folder with the program. It is made once in a process, and removed when that ends."""
    packages = download(("haproxy",), DEFAULT_CACHE, libraries=True)
    root = Path(tempfile.mkdtemp(prefix="haproxy-"))
    atexit.register(shutil.rmtree, root)
    root.chmod(0o755)  # it runs as another user
    unpack(packages, root)
    loader = next(root.rglob("ld-linux*.so.*"), None)
    if loader is None:
        raise Unavailable("the package of libc has no loader")
    script = root / http_launch.PROGRAM
    libraries = ":".join(sorted({str(each.parent) for each in root.rglob("*.so.*")}))
    script.write_text(f'#!/bin/sh\nexec {loader} --library-path {libraries} {root}/usr/sbin/haproxy "$@"\n')
    script.chmod(0o755)
    return root


@contextmanager
def path_with_haproxy() -> Iterator[str]:
    """A PATH that has it. Raises Unavailable where it can't be had."""
    found = http_launch.program()
    yield f"{Path(found).parent if found else _unpacked()}:{base_environment()['PATH']}"


@contextmanager
def daemon_with_haproxy() -> Iterator[tuple[str, ...]]:
    """The command of a shoald that finds it. Raises Unavailable where it can't be had."""
    with path_with_haproxy() as path:
        yield ("env", f"PATH={path}", *default_daemon())
