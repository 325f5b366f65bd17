"""Reads the system dependencies in `needs.txt`, checks them, and builds the install command."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from importlib import resources

from cluster.system.programs import Shortfall, shortfalls

MANAGERS = {
    "apt": ("apt-get", "apt-get install --no-install-recommends"),
    "dnf": ("dnf", "dnf install"),
    "zypper": ("zypper", "zypper install"),
    "pacman": ("pacman", "pacman -S --needed"),
    "apk": ("apk", "apk add"),
}
"""The list has package names for these package managers, in this order; each has a program and a command."""

SBIN = "/usr/local/sbin:/usr/sbin:/sbin"
"""These folders of system programs may be missing from a user's PATH."""


class Kind(StrEnum):
    """A kind says what sort of thing a dependency is, and so how it is looked for."""

    PYTHON = "python"
    PROGRAM = "program"
    LIBRARY = "library"
    FILE = "file"


class Level(StrEnum):
    """A level says how much Shoal needs a dependency."""

    REQUIRED = "required"
    PLAYGROUND = "playground"
    OPTIONAL = "optional"


@dataclass(frozen=True)
class Need:
    """A need is one system dependency: one line of `needs.txt`."""

    kind: Kind
    names: tuple[str, ...]
    """Any of these names satisfies the need; the packages provide the first."""
    level: Level
    packages: Mapping[str, tuple[str, ...]]
    """This maps package managers to the packages to try, in order; empty where there is none."""
    use: str
    """This says what the dependency is for, in words that follow "needed for"."""

    def found(self) -> str | None:
        """Return the first of the names that is installed, as a path or a library's name; else None."""
        return next((place for name in self.names if (place := _find(self.kind, name))), None)

    def shortfalls(self) -> dict[str, list[Shortfall]]:
        """Return what each of the installed programs lacks, by its name."""
        paths = {name: _program(name) for name in self.names} if self.kind is Kind.PROGRAM else {}
        return {name: shortfalls(name, path) for name, path in paths.items() if path}

    def outdated(self) -> bool:
        """Return whether it is installed, but under no name with all that Shoal needs of it."""
        lacks = self.shortfalls()
        return bool(lacks) and all(lacks.values())


def parse(text: str) -> tuple[Need, ...]:
    """Parse the list of needs. Raises ValueError for an unknown kind or level, or too few words."""
    read = []
    for line in text.splitlines():
        if not line.strip() or line.startswith("#"):
            continue
        kind, names, level, *rest = line.split(None, 3 + len(MANAGERS))
        *packages, use = rest
        by_manager = {
            manager: () if named == "-" else tuple(named.split("|"))
            for manager, named in zip(MANAGERS, packages, strict=True)
        }
        read.append(Need(Kind(kind), tuple(names.split("|")), Level(level), by_manager, use.strip()))
    return tuple(read)


@cache
def needs() -> tuple[Need, ...]:
    """Return all system dependencies in `needs.txt`."""
    return parse(resources.files("shoal").joinpath("needs.txt").read_text(encoding="utf-8"))


def missing(*levels: Level) -> list[Need]:
    """Return the dependencies of these levels that this machine lacks."""
    return [need for need in needs() if need.level in levels and need.found() is None]


def replaceable(*levels: Level) -> list[Need]:
    """Return the outdated dependencies of these levels for which another program could be installed."""
    return [
        need
        for need in needs()
        if need.level in levels and need.outdated() and len(need.shortfalls()) < len(need.names)
    ]


def manager() -> str | None:
    """Return this machine's package manager, if the list has names for it."""
    return next((name for name, (program, _) in MANAGERS.items() if _program(program)), None)


def install_command(wanted: Iterable[Need], manager: str | None) -> str | None:
    """Return the command, without sudo, that installs these dependencies; None if no package has any."""
    if manager is None:
        return None
    packages = dict.fromkeys(_package(need, manager) for need in wanted if need.packages[manager])
    return f"{MANAGERS[manager][1]} {' '.join(packages)}" if packages else None


def _package(need: Need, manager: str) -> str:
    """The package to name: of several, the first that apt knows. Other managers are too slow to ask."""
    first, *others = need.packages[manager]
    if need.outdated() and need.names[0] in need.shortfalls():  # its package did not help
        return need.packages[manager][-1]
    if not others or manager != "apt":
        return first
    return next((name for name in need.packages[manager] if _apt_knows(name)), first)


def _apt_knows(package: str) -> bool:
    command = ["apt-cache", "show", "--no-all-versions", package]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _find(kind: Kind, name: str) -> str | None:
    match kind:
        case Kind.PYTHON:
            return name  # this code runs in it
        case Kind.PROGRAM:
            return _program(name)
        case Kind.LIBRARY:
            return name if _loads(name) else None
        case Kind.FILE:
            return name if os.path.exists(name) else None


def _program(name: str) -> str | None:
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:{SBIN}")


def _loads(library: str) -> bool:
    import ctypes  # a client on another system only reads the list

    try:
        ctypes.CDLL(library)
    except OSError:
        return False
    return True
