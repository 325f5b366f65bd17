"""The setting `docker-root` shows volumes and JSON logs where tools look for Docker's.

    /var/lib/docker                        a relative link to DATA/docker
    DATA/docker/volumes/NAME/_data         DATA/volumes, by a bind mount
    DATA/docker/containers/ID/ID-json.log  copies of the output, written by the json-file log driver
    DATA/docker/plugins                    a file where dockerd needs a directory, so that it won't start here
    DATA/docker-link                       where the link is, for the day on which the setting changes

Below the link are only real directories, so a container may bind any of them. `rm -r /var/lib/docker`
removes the link and no volume.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cluster.errors import Conflict
from cluster.system.state_files import read_or_report, write_durably
from worker import syscalls
from worker.runtime.rootfs import private_directory

_NOT_FOR_DOCKERD = """\
This directory is Shoal's. This file keeps dockerd from starting in it and taking Shoal's volumes for its own.
To run Docker here, remove the setting docker-root from /etc/shoal/daemon.json and restart shoald.
"""


@dataclass(frozen=True)
class DockerRoot:
    """A DockerRoot is the directory, below the data root `data`, that is laid out as dockerd's is."""

    data: Path

    @property
    def path(self) -> Path:
        """Return the directory itself."""
        return self.data / "docker"

    @property
    def containers(self) -> Path:
        """Return the directory in which a container's log driver makes ID/ID-json.log, and removes it."""
        return self.path / "containers"

    def log_path(self, container_id: str) -> Path:
        """Return the path of a container's JSON log."""
        return self.containers / container_id / f"{container_id}-json.log"

    def show(self, link: Path) -> None:
        """Lay out the directory and make `link` lead to it. Raises Conflict if `link` is somebody else's."""
        link = link.parent.resolve() / link.name
        if link.is_relative_to(self.data.resolve()):
            raise Conflict(f"docker-root {link} is inside the data root: name a path outside it")
        if not self._is_ours(link):
            _vacate(link)
        if self._link() != link:
            self._unlink()
            write_durably(self._record, os.fsencode(link))
        for directory in (self.path, self.containers):
            private_directory(directory)
        if not self._guard.exists():
            write_durably(self._guard, _NOT_FOR_DOCKERD.encode())
        self._bind_volumes()
        if not self._is_ours(link):
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(os.path.relpath(self.path.resolve(), link.parent))

    def hide(self) -> None:
        """Undo `show`, and delete the JSON logs. Any other file stays, as a dockerd may have put it there."""
        self._unlink()
        if not self.path.is_dir():
            return
        syscalls.unmount(str(self._volumes))
        if self._guard.is_file():
            self._guard.unlink()
        for log in self.containers.glob("*/*-json.log*"):
            if not (log.parent / "config.v2.json").exists():
                log.unlink(missing_ok=True)
        for directory in (*self.containers.glob("*"), self.containers, self._volumes, self.path):
            with suppress(OSError):
                directory.rmdir()

    @property
    def _volumes(self) -> Path:
        return self.path / "volumes"

    @property
    def _guard(self) -> Path:
        return self.path / "plugins"

    @property
    def _record(self) -> Path:
        return self.data / "docker-link"

    def _bind_volumes(self) -> None:
        source = self.data / "volumes"
        private_directory(source)
        self._volumes.mkdir(mode=0o700, exist_ok=True)
        if not self._volumes.samefile(source):
            syscalls.mount(str(source), str(self._volumes), "", syscalls.MS_BIND)
            # As a peer, its removal would also unmount the volumes that are file systems.
            syscalls.mount("", str(self._volumes), "", syscalls.MS_SLAVE)

    def _link(self) -> Path | None:
        link = read_or_report(self._record, os.fsdecode, "the link of an earlier docker-root stays")
        return Path(link) if link else None

    def _is_ours(self, link: Path) -> bool:
        return link.is_symlink() and os.path.realpath(link) == os.path.realpath(self.path)

    def _unlink(self) -> None:
        if (link := self._link()) is not None:
            if self._is_ours(link):
                link.unlink()
            self._record.unlink()


def _vacate(path: Path) -> None:
    """Remove a tree of empty directories, such as `docker run -v` leaves. Raises Conflict for all else."""
    if not os.path.lexists(path):
        return
    if not _is_empty_tree(path):
        raise Conflict(
            f"docker-root {path} is in use, probably by Docker, and Shoal leaves it alone: "
            "move it away, or remove the setting"
        )
    for directory, _, _ in os.walk(path, topdown=False):
        os.rmdir(directory)


def _is_empty_tree(path: Path) -> bool:
    plain = path.is_dir() and not path.is_symlink() and not os.path.ismount(path)
    return plain and all(_is_empty_tree(each) for each in path.iterdir())
