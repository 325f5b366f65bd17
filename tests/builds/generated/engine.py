"""Builds a case on an engine through buildx, and reads the image without starting a container."""

import gzip
import hashlib
import io
import json
import os
import posixpath
import stat
import subprocess
import tarfile
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import docker
import msgspec

from tests.builds.generated import bases
from tests.builds.generated.case import Case

_IGNORED = ("Image", "Hostname")
"""These fields of a configuration say where an image was made."""
_PLAIN = {"GOGC": "off", "GOMAXPROCS": "1", "BUILDX_GIT_INFO": "0", "BUILDX_NO_DEFAULT_ATTESTATIONS": "1"}
"""These settings spare buildx work that no comparison needs."""


class Answer(msgspec.Struct, frozen=True, omit_defaults=True):
    """An answer is a refusal, or the image's configuration and how its files differ from the base's."""

    refusal: str = ""
    config: dict[str, Any] = {}
    files: dict[str, str] = {}

    def differences(self, other: "Answer") -> list[str]:
        """Return a line for each field and file in which two images differ."""
        return [
            f"{key}: {ours.get(key)!r} != {theirs.get(key)!r}"
            for ours, theirs in ((self.config, other.config), (self.files, other.files))
            for key in sorted({*ours, *theirs})
            if ours.get(key) != theirs.get(key)
        ]


class Engine:
    """An engine builds cases. `buildx` is the plugin's program, which runs without the docker command.
    An engine that `exports` sends the image as an archive, which costs less than to store and save it."""

    def __init__(self, host: str, buildx: Path, *, exports: bool = False) -> None:
        self._host, self._buildx, self._exports = host, buildx, exports
        self._api = docker.APIClient(host, version="1.44")
        self._tags: set[str] = set()

    def close(self) -> None:
        """Remove the images that were built, and close the connections to the engine."""
        for tag in self._tags:
            self._api.remove_image(tag)
        self._api.close()

    def load_bases(self) -> None:
        """Give the engine the images that cases begin with."""
        with TemporaryDirectory() as folder:
            for archive in bases.archives(Path(folder)):
                list(self._api.load_image(archive.read_bytes()))

    def build(self, case: Case) -> Answer:
        """Build a case, and return what came of it."""
        with TemporaryDirectory() as name:
            folder = Path(name)
            case.write(folder)
            tag = f"generated:{case.digest}"
            output = (
                "--output=type=docker,dest=image,compression=uncompressed"
                if self._exports
                else f"--tag={tag}"
            )
            environment = {
                "DOCKER_HOST": self._host,
                "DOCKER_CONFIG": f"{name}/docker",
                "TOKEN": "of-the-client",
            }
            done = subprocess.run(
                [
                    self._buildx,
                    "build",
                    "--progress=quiet",
                    "--network=none",
                    output,
                    "-f",
                    "Dockerfile",
                    *case.flags,
                    "context",
                ],
                cwd=folder,
                env={**os.environ, **environment, **_PLAIN},
                capture_output=True,
                text=True,
                timeout=300,
                check=False,
            )
            if done.returncode:
                return Answer(done.stderr.rpartition("ERROR: ")[2].strip() or f"status {done.returncode}")
            config, files = _read((folder / "image").read_bytes() if self._exports else self._taken(tag))
        base = self._base if files.keys() & {"usr/bin/sh", "bin/sh"} else {}
        changed = {
            path: files.get(path, "removed")
            for path in sorted({*files, *base})
            if files.get(path) != base.get(path)
        }
        return Answer(config=config, files=changed)

    @cached_property
    def _base(self) -> dict[str, str]:
        return _read(b"".join(self._api.get_image(bases.PLAIN)))[1]

    def _taken(self, tag: str) -> bytes:
        self._tags.add(tag)
        return b"".join(self._api.get_image(tag))


def _read(image: bytes) -> tuple[dict[str, Any], dict[str, str]]:
    with tarfile.open(fileobj=io.BytesIO(image)) as saved:
        manifest = json.loads(_content(saved, "manifest.json"))[0]
        document = json.loads(_content(saved, manifest["Config"]))
        files: dict[str, str] = {}
        for layer in manifest["Layers"] or ():
            _apply(_content(saved, layer), files)
    fields = {**document["config"], **{key: document.get(key) for key in ("author", "architecture", "os")}}
    return {key: value for key, value in fields.items() if value and key not in _IGNORED}, files


def _content(archive: tarfile.TarFile, member: str | tarfile.TarInfo) -> bytes:
    file = archive.extractfile(member)
    assert file is not None
    return file.read()


def _apply(layer: bytes, files: dict[str, str]) -> None:
    """Change the descriptions of the files as a layer changes the files."""
    layer = gzip.decompress(layer) if layer.startswith(b"\x1f\x8b") else layer
    if not layer.strip(b"\0"):
        return
    added: dict[str, str] = {}
    with tarfile.open(fileobj=io.BytesIO(layer)) as archive:
        for member in archive:
            path = posixpath.normpath(f"/{member.name}").lstrip("/")
            above, name = posixpath.split(path)
            if name.startswith(".wh."):
                _remove_below(
                    files, above if name == ".wh..wh..opq" else (gone := posixpath.join(above, name[4:]))
                )
                if name != ".wh..wh..opq":
                    files.pop(gone, None)
            elif path:
                if not member.isdir():
                    _remove_below(files, path)
                added[path] = _described(archive, member)
    files.update(added)


def _remove_below(files: dict[str, str], folder: str) -> None:
    for path in [path for path in files if path.startswith(f"{folder}/")]:
        del files[path]


def _described(archive: tarfile.TarFile, member: tarfile.TarInfo) -> str:
    owner = f"{member.uid}:{member.gid}"
    if member.issym():
        return f"link {owner} {member.linkname}"
    rights = f"{stat.S_IMODE(member.mode):o} {owner}"
    if not (member.isreg() or member.islnk()):
        return f"{'folder' if member.isdir() else member.type.decode()} {rights}"
    content = _content(archive, member)
    readable = len(content) < 1000 and content.isascii() and b"\0" not in content
    return f"file {rights} {content.decode() if readable else hashlib.sha256(content).hexdigest()[:16]}"
