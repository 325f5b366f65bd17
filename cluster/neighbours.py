"""Python prefers Shoal's package `worker` to an application's folder `worker/` without `__init__.py`.

So Shoal's top-level packages offer the modules of such folders after their own.
"""

import os
import sys
import warnings
from collections.abc import MutableSequence


def share_name(name: str, path: MutableSequence[str]) -> None:
    """Add the folders that a package hides to its path, and warn of modules whose full names are taken."""
    for entry in sys.path:
        folder = os.path.join(entry, name)
        if not os.path.isdir(folder) or os.path.exists(f"{folder}/__init__.py"):
            continue
        try:
            modules = sorted(each.removesuffix(".py") for each in os.listdir(folder))
        except OSError:  # Python skips such a folder, too
            continue
        path.append(os.path.abspath(folder))
        if hidden := ", ".join(f"{name}.{each}" for each in modules if _is_module(f"{path[0]}/{each}")):
            cure = f"rename {folder}" if name == "cluster" else f"create the empty file {folder}/__init__.py"
            warnings.warn(f"Shoal's package `{name}` hides your {hidden}: {cure}", stacklevel=1)


def _is_module(stem: str) -> bool:
    return os.path.isfile(f"{stem}.py") or os.path.isfile(f"{stem}/__init__.py")
