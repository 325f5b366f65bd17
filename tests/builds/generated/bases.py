"""Generated builds begin with these small images, which share one layer."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from tests.builds.generated.case import Entry, write_entries
from worker.images.build import install_program, write_archive
from worker.images.oci.config import HistoryEntry, ImageConfig

PLAIN, SERVER, TRIGGERS = "generated-plain", "generated-server", "generated-triggers"

_MADE = "2024-01-01T00:00:00Z"
_PLAIN = ImageConfig(
    cmd=("sh",), env=("PATH=/bin",), created=_MADE, history=(HistoryEntry(created=_MADE, created_by="tests"),)
)
_CONFIGS = {
    PLAIN: _PLAIN,
    SERVER: replace(
        _PLAIN,
        env=("PATH=/bin", "A=base"),
        entrypoint=("/serve",),
        volumes=("/srv/data",),
        working_dir="/srv",
        labels={"a": "base"},
        exposed_ports=("80/tcp",),
        stop_signal="SIGQUIT",
    ),
    TRIGGERS: replace(_PLAIN, on_build=("ARG B=trigger", "COPY *.txt sr[c] /triggered/", "ENV C=$B")),
}
_PROGRAMS = "sh cat chmod chown cp env find grep id ln mkdir mv rm sort stat touch"
_FILES = {
    **dict.fromkeys(
        ("dev", "etc", "home", "proc", "root", "run", "srv", "sys", "usr", "usr/bin"),
        Entry("folder", mode="755"),
    ),
    "bin": Entry("link", "usr/bin"),
    "tmp": Entry("folder", mode="1777"),
    "home/app": Entry("folder", mode="700", owner=5),
    "srv/data": Entry("folder", mode="755", owner=5),
    "srv/data/old": Entry("file", "old", "600", 5),
    "srv/shared": Entry("folder", mode="2775", owner=7),
    "srv/current": Entry("link", "data"),
    "srv/absolute": Entry("link", "/srv/data/old"),
    "etc/dangling": Entry("link", "../srv/data/missing"),
    "etc/passwd": Entry("file", "root:x:0:0::/root:/bin/sh\napp:x:5:6::/home/app:/bin/sh\n"),
    "etc/group": Entry("file", "root:x:0:\napp:x:6:\nstaff:x:8:app\n"),
}


def archives(folder: Path) -> Iterator[Path]:
    """Write each image into a folder, and yield its archive for `docker load`."""
    root = folder / "root"
    write_entries(root, _FILES)
    busybox = Path(os.path.realpath(shutil.which("busybox") or "/bin/busybox"))
    install_program(root, busybox)
    for name in _PROGRAMS.split():
        (root / "usr/bin" / name).symlink_to(busybox)
    for name, config in _CONFIGS.items():
        write_archive(root, folder / name, f"{name}:latest", config)
        yield folder / name
