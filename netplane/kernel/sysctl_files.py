"""The host's configuration says which sysctls it sets at boot: sysctl.d(5), sysctl.conf(5), and ufw's."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

_FOLDERS = ("lib", "usr/lib", "usr/local/lib", "run", "etc")
"""A file in a later one's sysctl.d hides the file of that name in an earlier one's."""
_LAST = ("etc/sysctl.conf", "etc/ufw/sysctl.conf")
_ASSIGNMENT = re.compile(r"\s*-?net[./]([^\s=]+)\s*=\s*(\S+)")
_ALIASES = {"ipv4/conf/all/forwarding": "ipv4/ip_forward"}


def configured(root: Path = Path("/")) -> dict[str, str]:
    """Return the values that the host sets below `net`, by names such as `ipv4/ip_forward`."""
    values: dict[str, str] = {}
    for path in _files(root):
        with contextlib.suppress(OSError):  # sysctl goes on, too
            values |= assignments(path.read_bytes())
    return values


def assignments(content: bytes) -> dict[str, str]:
    """Return what one file sets below `net`. The last line for a name wins; other lines are passed over."""
    matches = map(_ASSIGNMENT.match, content.decode("utf-8-sig", errors="replace").splitlines())
    names = ((match[1].replace(".", "/"), match[2]) for match in matches if match)
    return {_ALIASES.get(name, name): value for name, value in names}


def _files(root: Path) -> Iterator[Path]:
    by_name = {path.name: path for folder in _FOLDERS for path in root.glob(f"{folder}/sysctl.d/*.conf")}
    yield from (by_name[name] for name in sorted(by_name))
    yield from (root / name for name in _LAST)
