"""Python prefers Shoal's package `worker` to an application's folder `worker/` without `__init__.py`.

The released packages can't be renamed, so they offer the modules of such folders after their own.
"""

import os
import sys
import warnings
from collections.abc import Callable
from types import ModuleType


def share_name(package: ModuleType, is_taken: Callable[[str], bool]) -> None:
    """Add the folders that a package hides to its path, and warn of modules whose full names are taken."""
    name = package.__name__
    for entry in sys.path:
        folder = os.path.join(entry, name)
        if not os.path.isdir(folder) or os.path.exists(f"{folder}/__init__.py"):
            continue
        try:
            modules = sorted(f"{name}.{each.removesuffix('.py')}" for each in os.listdir(folder))
        except OSError:  # Python skips such a folder, too
            continue
        package.__path__.append(os.path.abspath(folder))
        if hidden := ", ".join(each for each in modules if is_taken(each)):
            cure = f"rename {folder}" if name == "cluster" else f"create the empty file {folder}/__init__.py"
            warnings.warn(f"Shoal's package `{name}` hides your {hidden}: {cure}", stacklevel=1)
