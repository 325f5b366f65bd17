"""Packs the Shoal that is running into a wheel, for pip on another machine.

It works from a clone and from an installation, on any system. Dependencies are only named, since the other
machine needs them built for its own processor.
"""

import base64
import hashlib
import io
import zipfile
from pathlib import Path

from cluster.values.version import VERSION
from shoal.tools.install.collisions import PACKAGES
from shoal.tools.install.libraries import HOME

NAME = f"shoal-{VERSION}-py3-none-any.whl"
SUFFIXES = (".py", ".css", ".html", ".js", ".json", ".service", ".sh", ".txt", ".typed")
"""A package has these kinds of file, as pyproject.toml says. All are text."""


def code(home: Path = HOME) -> dict[str, bytes]:
    """Return Shoal's files by their names, with Unix's line ends even from a clone on Windows."""
    paths = (path for package in PACKAGES for path in (home / package).rglob("*") if path.suffix in SUFFIXES)
    files = {path.relative_to(home).as_posix(): path.read_bytes().replace(b"\r\n", b"\n") for path in paths}
    return dict(sorted(files.items()))


def digest(files: dict[str, bytes]) -> str:
    """Return a short name for exactly this code."""
    whole = hashlib.sha256()
    for name, content in files.items():
        whole.update(name.encode() + b"\0" + hashlib.sha256(content).digest())
    return whole.hexdigest()[:16]


def pack(files: dict[str, bytes], required: list[str]) -> bytes:
    """Return the wheel; the same input gives the same bytes."""
    about = f"shoal-{VERSION}.dist-info"
    described = {
        "METADATA": [
            *("Metadata-Version: 2.1", "Name: shoal", f"Version: {VERSION}", "Requires-Python: >=3.11"),
            *(f"Requires-Dist: {each}" for each in required),
        ],
        "WHEEL": ["Wheel-Version: 1.0", "Generator: shoal", "Root-Is-Purelib: true", "Tag: py3-none-any"],
        "entry_points.txt": ["[console_scripts]", "shoal = shoal.start:shoal", "shoald = shoal.start:shoald"],
    }
    files = files | {f"{about}/{name}": "\n".join([*lines, ""]).encode() for name, lines in described.items()}
    record = [f"{name},sha256={_hash(content)},{len(content)}\n" for name, content in files.items()]
    files[f"{about}/RECORD"] = "".join([*record, f"{about}/RECORD,,\n"]).encode()
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.create_system, entry.external_attr = 3, 0o100644 << 16  # a plain file of Unix
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return packed.getvalue()


def _hash(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
