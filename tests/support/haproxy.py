"""HAProxy for tests: this machine's own, or one that is unpacked from Debian's package."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.errors import Unavailable
from netplane.relays import http_proxy
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.demo.packages import download, unpack
from shoal.tools.playground.boxes import base_environment, default_daemon


@contextmanager
def path_with_haproxy() -> Iterator[str]:
    """A PATH that has it. Raises Unavailable where it can't be had."""
    usual = base_environment()["PATH"]
    if (found := http_proxy.program()) is not None:
        yield f"{Path(found).parent}:{usual}"
        return
    packages = download(("haproxy",), DEFAULT_CACHE, libraries=True)
    with tempfile.TemporaryDirectory(prefix="haproxy-") as directory:
        root = Path(directory)
        root.chmod(0o755)  # it runs as another user
        unpack(packages, root)
        loader = next(root.rglob("ld-linux*.so.*"), None)
        if loader is None:
            raise Unavailable("the package of libc has no loader")
        script = root / http_proxy.PROGRAM
        libraries = ":".join(sorted({str(each.parent) for each in root.rglob("*.so.*")}))
        script.write_text(
            f'#!/bin/sh\nexec {loader} --library-path {libraries} {root}/usr/sbin/haproxy "$@"\n'
        )
        script.chmod(0o755)
        yield f"{root}:{usual}"


@contextmanager
def daemon_with_haproxy() -> Iterator[tuple[str, ...]]:
    """The command of a shoald that finds it. Raises Unavailable where it can't be had."""
    with path_with_haproxy() as path:
        yield ("env", f"PATH={path}", *default_daemon())
