"""Shoal's parts share these objects, specs, messages and identities: pure data and pure functions."""

import os
import sys

from cluster.neighbours import share_name

share_name(__name__, __path__)
if sys.platform == "linux" and not (hasattr(os, "pidfd_open") and hasattr(os, "memfd_create")):
    from cluster.system import missing_calls

    missing_calls.add()
