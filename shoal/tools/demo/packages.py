"""Unpacks the distribution's packages into a folder, without installing or starting them."""

import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster.errors import Unavailable

_NAME_MAX = 255
_LIBRARIES = re.compile(r"(.*/)?libs")
"""The section of packages with shared libraries (Debian Policy, 2.4). Ubuntu puts its component before it."""


@dataclass(frozen=True)
class Package:
    """A package has the section and dependencies that apt reports."""

    section: str
    depends: tuple[tuple[str, ...], ...]
    """The package depends on any one name of each group."""


Catalogue = Callable[[Collection[str]], Mapping[str, Package]]
"""A catalogue looks up packages by name, and omits those that the distribution lacks."""


def available() -> bool:
    """Return whether this system has Debian's packages."""
    return shutil.which("apt-get") is not None and shutil.which("dpkg-deb") is not None


def download(names: Sequence[str], cache: Path, *, libraries: bool = False) -> list[Path]:
    """Return the packages' files, from `cache` where an earlier call has put them.

    Args:
        names: "a|b" is whichever of the two this distribution has, as packages get other names over the
            releases.
        libraries: those that the packages need, too, and what these need: all that a program needs to run
            where nothing else is.

    Raises:
        Unavailable: a package can't be had; says why and what to do.
    """
    title = f"{'+'.join(names).replace('|', ',')}{'+libraries' if libraries else ''}"
    folder = cache / (title if len(title) <= _NAME_MAX else hashlib.sha256(title.encode()).hexdigest())
    if not folder.is_dir():
        if not available():
            raise Unavailable(f"{names[0]} is taken from Debian's packages, and this system has none")
        cache.mkdir(parents=True, exist_ok=True)
        _fetch(names, folder, libraries=libraries)
    return sorted(folder.glob("*.deb"))


def _fetch(names: Sequence[str], folder: Path, *, libraries: bool) -> None:
    """Fill the folder. It comes into being whole, whatever ends this program."""
    with tempfile.TemporaryDirectory(prefix=".", dir=folder.parent) as scratch:
        # Container images turn apt's binary cache off, and every call would parse all package lists again.
        options = ("-o", f"Dir::Cache::pkgcache={Path(scratch, 'pkgcache.bin').absolute()}")
        problem = ""
        for attempt in range(2):
            if attempt:  # the system's lists are missing, or older than what the servers have
                subprocess.run(["apt-get", "update", "-qq"], capture_output=True, check=False)
            try:
                chosen = choose(names, partial(_catalogue, options), libraries=libraries)
            except Unavailable as error:
                problem = str(error)
                continue
            command = ["apt-get", "download", "-qq", "-o", "APT::Sandbox::User=root", *options, *chosen]
            run = subprocess.run(command, cwd=scratch, capture_output=True, text=True, check=False)
            if run.returncode == 0:
                whole = Path(scratch, "whole")
                whole.mkdir()
                for file in Path(scratch).glob("*.deb"):
                    file.rename(whole / file.name)
                if not folder.is_dir():  # else another program was faster
                    whole.rename(folder)
                return
            problem = (run.stderr.strip().splitlines() or ["apt-get gave no reason"])[0]
    raise Unavailable(
        f"can't download the packages {', '.join(names)}: {problem}. Check this machine's network and "
        "/etc/apt/sources.list; `apt-get update` must succeed"
    )


def choose(names: Sequence[str], catalogue: Catalogue, *, libraries: bool) -> list[str]:
    """Return the packages to download for these names, as `download` has them. Raises Unavailable."""
    groups = [tuple(name.split("|")) for name in names]
    chosen: dict[str, Package] = {}
    first = True
    while groups:
        known = catalogue({name for group in groups for name in group})
        fresh: dict[str, Package] = {}
        for group in groups:
            name = next((each for each in group if each in known), None)
            if name is None:
                if first:
                    raise Unavailable(f"apt knows no package {' or '.join(group)}")
                continue  # a virtual package; no library is one
            if first or _LIBRARIES.fullmatch(known[name].section):
                fresh[name] = known[name]
        chosen |= fresh
        first = False
        needed = {group for package in fresh.values() for group in package.depends} if libraries else set()
        groups = sorted(group for group in needed if not chosen.keys() & set(group))
    return sorted(chosen)


def _catalogue(options: Sequence[str], names: Collection[str]) -> Mapping[str, Package]:
    command = ["apt-cache", "show", "--no-all-versions", *options, *sorted(names)]
    return parse(subprocess.run(command, capture_output=True, text=True, check=False).stdout)


def parse(text: str) -> dict[str, Package]:
    """Parse the output of `apt-cache show` (deb-control(5)) into packages by name."""
    packages = {}
    for paragraph in text.split("\n\n"):
        fields = dict(line.split(": ", 1) for line in paragraph.splitlines() if re.match(r"[^\s:]+: ", line))
        if "Package" in fields:
            groups = [*fields.get("Pre-Depends", "").split(","), *fields.get("Depends", "").split(",")]
            depends = (
                tuple(re.split(r"[\s:(]", one.strip(), maxsplit=1)[0] for one in group.split("|"))
                for group in groups
                if group.strip()
            )
            packages[fields["Package"]] = Package(fields.get("Section", ""), tuple(dict.fromkeys(depends)))
    return packages


def unpack(packages: Sequence[Path], into: Path) -> None:
    """Unpack packages over each other, as they lie on a machine with a merged /usr."""
    into.mkdir(parents=True, exist_ok=True)
    for package in packages:
        subprocess.run(["dpkg-deb", "-x", str(package), str(into)], check=True)
    for name in ("lib", "lib64"):
        if not (into / name).exists() and (into / "usr" / name).exists():
            os.symlink(f"usr/{name}", into / name)
