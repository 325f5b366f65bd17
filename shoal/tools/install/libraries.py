"""Knows the versions of the libraries that this release was tested with, and fetches them."""

import importlib.metadata
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.errors import ShoalError

HOME = Path(__file__).parents[3]
CONSTRAINTS = HOME / "shoal/constraints.txt"
_ERROR_LINES = 10


class NotFetched(ShoalError):
    """pip could not install the tested libraries."""


def normalized(name: str) -> str:
    """Return a project's name in the form in which pip compares names (PEP 503)."""
    return re.sub(r"[-_.]+", "-", name).lower()


def requirements(home: Path = HOME) -> list[str]:
    """Return what Shoal requires on any system, with the environment markers."""
    if (project := home / "pyproject.toml").exists():
        return list(tomllib.loads(project.read_text(encoding="utf-8"))["project"]["dependencies"])
    return [each for each in importlib.metadata.requires("shoal") or () if "extra ==" not in each]


def pinned() -> dict[str, str]:
    """Return the tested version of each library, by its normalized name."""
    pins = re.findall(r"^([\w.-]+)==(\S+)", CONSTRAINTS.read_text(encoding="utf-8-sig"), re.MULTILINE)
    return {normalized(name): version for name, version in pins}


def differences(installed: Iterable[importlib.metadata.Distribution]) -> list[str]:
    """Describe each of these libraries whose version is not the tested one."""
    tested = pinned()
    versions = {normalized(each.name): each.version for each in installed}
    return [
        f"{name} {version} (tested: {tested[name]})"
        for name, version in sorted(versions.items())
        if tested.get(name, version) != version
    ]


@contextmanager
def fetched() -> Iterator[Path]:
    """Install the tested libraries in a temporary environment, and yield its site-packages.

    Raises:
        NotFetched: pip could not install them; has the end of its output.
    """
    with tempfile.TemporaryDirectory(prefix="shoal-libraries-") as folder:
        pip = [f"{folder}/bin/python", "-I", "-m", "pip", "--quiet", "--disable-pip-version-check"]
        _run([sys.executable, "-I", "-m", "venv", folder])
        _run([*pip, "install", "--no-compile", f"--constraint={CONSTRAINTS}", *requirements()])
        (packages,) = Path(folder).glob("lib/python3*/site-packages")
        yield packages


def _run(command: list[str]) -> None:
    done = subprocess.run(command, capture_output=True, errors="replace", check=False)
    if done.returncode != 0:
        output = (done.stdout + done.stderr).strip().splitlines()[-_ERROR_LINES:]
        advice = "To get them, let pip reach its package index, and run `shoal install` again"
        raise NotFetched("\n".join(["the tested libraries could not be fetched:", *output, advice]))
