"""Shoal's programs, `shoald` and `shoal`, and the Python client, `shoal.client`."""

import os
from importlib.util import find_spec

# Another project's `cluster` must not be imported here: tools/install/collisions.py explains it first.
_cluster = getattr(find_spec("cluster"), "origin", None) or os.devnull
if os.path.realpath(_cluster) == os.path.realpath(f"{__path__[0]}/../cluster/__init__.py"):
    from cluster import released

    released.install(__name__)
