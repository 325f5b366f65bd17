"""Sets a container's per-device block I/O limits: weights, and bytes and operations a second.

Shoal writes them itself, before the container's process runs and when they change: the OCI runtimes can't
lift one with cgroup version 2.
"""

import os
import stat
from collections.abc import Iterable

from cluster.errors import InvalidArgument
from worker.model.container import DeviceLimit
from worker.runtime.resources.cgroups import Cgroups
from worker.runtime.resources.controllers import ROOT

_MAXIMA = {"read_bps": "rbps", "write_bps": "wbps", "read_iops": "riops", "write_iops": "wiops"}
"""Their names in io.max of version 2."""
_REFUSED = "error setting cgroup config for procHooks process"
"""What clients look for: runc says so."""
_WEIGHTS = ("blkio.weight_device", "blkio.bfq.weight_device")


def apply(cgroups: Cgroups, path: str, before: Iterable[DeviceLimit], wanted: Iterable[DeviceLimit]) -> None:
    """Give the cgroup these limits and lift others that it had. InvalidArgument if the kernel refuses."""
    values = {(limit.kind, limit.path): 0 for limit in before}
    values |= {(limit.kind, limit.path): limit.value for limit in wanted}
    for (kind, device), value in values.items():
        _write(cgroups, path.lstrip("/"), kind, device, value)


def _write(cgroups: Cgroups, path: str, kind: str, device: str, value: int) -> None:
    """Set one limit; 0 lifts it."""
    try:
        status = os.stat(device)
        if not stat.S_ISBLK(status.st_mode):
            raise InvalidArgument(f"{_REFUSED}: {device} is no block device: no such device")
        number = f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
        if cgroups.unified:
            directory = ROOT / path
            if kind == "weight":
                file, text = directory / "io.bfq.weight", f"{number} {value or 'default'}"
            else:
                file, text = directory / "io.max", f"{number} {_MAXIMA[kind]}={value or 'max'}"
        else:
            directory = ROOT / "blkio" / path
            names = _WEIGHTS if kind == "weight" else (f"blkio.throttle.{kind}_device",)
            file = next((each for name in names if (each := directory / name).exists()), directory / names[0])
            text = f"{number} {value}"
        file.write_text(text)
    except OSError as error:
        if value:  # a device that has gone has no limit left to lift
            reason = error.strerror or str(error)
            raise InvalidArgument(f"{_REFUSED}: the limit of {device}: {reason.lower()}") from error
