"""Detects other projects' packages that have the same names as Shoal's.

Shoal's packages are `cluster`, `netplane`, `worker`, `manager` and `shoal`. In a site-packages that several
projects share, another package of such a name can replace one of them, or be replaced. The check is
imported before any of them, so it needs the standard library alone.
"""

import os
import sys
from collections.abc import Iterable, Iterator
from importlib.machinery import PathFinder
from pathlib import Path

PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")
"""Shoal's wheel installs exactly these top-level packages."""

_ADVICE = "install Shoal in a virtual environment of its own (python3 -m venv DIRECTORY)"


def collision(home: Path, search: Iterable[str], python_path: str = "") -> str:
    """Return a sentence that describes a package name collision and its remedy, or "".

    Args:
        home: the folder that this copy of Shoal was imported from.
        search: the folders where Python looks for packages, as sys.path.
        python_path: the variable PYTHONPATH.
    """
    home, folders = home.resolve(), list(search)
    for name in PACKAGES:
        place = _find(name, [*folders, str(home)])  # a clone that is installed as such is looked at last
        if place is None:
            return f"Shoal's own package {name} is missing from {home}: {_ADVICE}"
        if place != home / name:
            added = any(
                Path(each).resolve() == place.parent for each in python_path.split(os.pathsep) if each
            )
            advice = f"take {place.parent} out of PYTHONPATH" if added else _ADVICE
            return f"another project's package, {place}, stands before Shoal's own package {name}: {advice}"
    if not any(home.glob("shoal-*.dist-info")):
        return ""  # a clone, which nobody else installs into
    for owner, name in _claims(home):
        return (
            f"{owner} has a package {name}, too, and both lie in {home / name}, so one is broken: {_ADVICE}"
        )
    for folder in folders:
        others = () if Path(folder).resolve() == home else PACKAGES
        for hidden in filter(None, (_find(name, [folder]) for name in others)):
            return f"Shoal's package {hidden.stem} hides another project's, {hidden}: {_ADVICE}"
    return ""


def _find(name: str, folders: list[str]) -> Path | None:
    """The folder of the package, or the file of the module, that an import would take from these folders."""
    spec = PathFinder.find_spec(name, folders)
    if spec is None or spec.origin is None:
        return None
    path = Path(spec.origin).resolve()
    return path.parent if path.name.startswith("__init__.") else path


def _claims(home: Path) -> Iterator[tuple[str, str]]:
    """Projects that have installed files into our packages, by their lists of files (RECORD)."""
    for record in sorted(home.glob("*.dist-info/RECORD")):
        owner = record.parent.name.removesuffix(".dist-info")
        if owner.startswith("shoal-"):
            continue
        text = "\n" + record.read_text(errors="replace")
        yield from ((owner, name) for name in PACKAGES if f"\n{name}/" in text or f"\n{name}.py," in text)


def refuse(program: str) -> None:
    """Exit with a message if a package name collides."""
    home = Path(__file__).parents[3]
    if problem := collision(home, sys.path, os.environ.get("PYTHONPATH", "")):
        sys.exit(f"{program}: {problem}")
