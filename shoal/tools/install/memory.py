"""Keeps an installation from taking the memory that running containers need."""

import re
from pathlib import Path

from cluster.errors import Conflict
from cluster.values.quantities import amount
from shoal.daemon.settings.config import DaemonConfig
from shoal.tools.install import remains

NEEDED = 128 * 2**20
"""Copying a release and starting its daemon take about half of this. The rest keeps programs' code cached."""
_MEMINFO = Path("/proc/meminfo")
_USABLE = re.compile(r"^(?:MemAvailable|SwapFree): +(\d+) kB$", re.MULTILINE)


def check_room(config: DaemonConfig, *, ignore: bool) -> None:
    """Refuse a machine with so little memory left that the kernel would kill a container.

    Raises:
        Conflict: too little memory is left, and the user does not `ignore` that.
    """
    left = sum(map(int, _USABLE.findall(_MEMINFO.read_text()))) * 1024
    if left < NEEDED and not ignore and remains.running(config):
        raise Conflict(
            f"this machine has {amount(left)} of memory left, and an upgrade needs {amount(NEEDED)}, or the "
            "kernel may kill a container. Add swap, drain the node or stop a large container "
            "(`docker stats --no-stream`), and try again"
        ).unless("--ignore-memory")
