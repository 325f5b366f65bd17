"""The peer is dockerd, from a given folder or from Debian's packages. Nothing is installed or started.

A playground runs it in place of shoald, because it takes the same flags: both engines get the same
namespaces, cgroups, network and disk, and are gone in the same way.
"""

import argparse
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster.errors import Unavailable
from shoal.tools.demo.packages import download, unpack

PACKAGES = ("docker.io", "containerd", "runc")
CACHE = Path("/var/cache/shoal/packages")


@dataclass(frozen=True)
class Daemon:
    """An engine that a playground can run."""

    name: str
    command: tuple[str, ...]
    process: str
    """What its manager's command line holds: that of the process that a crash of the leader ends."""
    runtime: str = ""
    """The programs that run its containers, with their versions."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the options that say where the peers' programs are."""
    parser.add_argument(
        "--dockerd",
        type=partial(_folder_with, "dockerd"),
        metavar="FOLDER",
        help="a folder with dockerd and containerd; default: those of the distribution's packages",
    )
    parser.add_argument(
        "--nomad",
        type=partial(_folder_with, "nomad"),
        metavar="FOLDER",
        help="a folder with nomad; default: Nomad is left out",
    )
    parser.add_argument(
        "--haproxy",
        type=partial(_folder_with, "haproxy"),
        metavar="FOLDER",
        help="a folder with haproxy; default: the installed one, or that of the distribution's package",
    )


def _folder_with(program: str, text: str) -> Path:
    if not shutil.which(program, path=text):
        raise argparse.ArgumentTypeError(f"{text} is not a folder with the program {program}")
    return Path(text).absolute()


def prefer(folder: Path | None) -> None:
    """Put a folder, if one is given, first on this process's PATH."""
    if folder:
        os.environ["PATH"] = f"{folder}{os.pathsep}{os.environ['PATH']}"


def version(*command: str | Path) -> str:
    """Return the first version number that a command prints. Raises Unavailable."""
    try:
        answer = subprocess.check_output(command, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Unavailable(f"{command[0]} does not run here: {error}") from error
    if not (found := re.search(r"\d+\.\d+\.\d+", answer)):
        raise Unavailable(f"{command[0]} names no version: {answer!r}")
    return found[0]


def _dockerd(*folders: Path) -> Daemon:
    path = os.pathsep.join((*map(str, folders), "/usr/sbin:/usr/bin:/sbin:/bin"))
    dockerd, containerd, runc = (
        version(shutil.which(name, path=path) or name, "--version")
        for name in ("dockerd", "containerd", "runc")
    )
    # Images are local: without this, dockerd asks the hub for each before it starts tasks.
    command = ("/usr/bin/env", "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1", f"PATH={path}", "dockerd")
    runtime = f"containerd {containerd} and runc {runc}"
    return Daemon(f"dockerd {dockerd}", command, "dockerd --data-root", runtime)


@contextmanager
def unpacked(programs: Path | None = None) -> Iterator[Daemon]:
    """Yield the dockerd of that folder, or of the packages. Raises Unavailable when it can't be had here."""
    if not shutil.which("iptables"):
        raise Unavailable("dockerd needs iptables: install the package iptables to compare with it")
    if programs:
        yield _dockerd(programs)
        return
    folder = Path(tempfile.mkdtemp(prefix="shoal-bench-peer-"))
    try:
        unpack(download(PACKAGES, CACHE), folder)
        yield _dockerd(folder / "usr/sbin", folder / "usr/bin")
    finally:
        shutil.rmtree(folder)
