"""Shoal's programs, `shoald` and `shoal`, and the Python client, `shoal.client`."""

import os
from importlib.util import find_spec


def _foreign_cluster() -> str:
    """Return the file or folder that `import cluster` would take in place of Shoal's own package, or ""."""
    spec = find_spec("cluster")
    if spec is None:
        return ""
    place = next(iter(spec.submodule_search_locations or ()), spec.origin or "")
    return "" if os.path.realpath(place) == os.path.realpath(f"{__path__[0]}/../cluster") else place
