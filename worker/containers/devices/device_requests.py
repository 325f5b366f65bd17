"""Resolves device requests: `--gpus`, and `--device vendor.com/class=name`.

Every driver here gives its devices by CDI.
"""

import logging
from collections.abc import Collection, Sequence

from cluster.errors import ShoalError
from worker.containers.devices import cdi
from worker.containers.request import DeviceRequest
from worker.model.edits import Edits, joined

log = logging.getLogger("shoal.containers.devices")

_NVIDIA = frozenset(("gpu", "nvidia", "compute", "compat32", "graphics", "utility", "video", "display"))
_AMD = frozenset(("gpu", "amd"))
_MAX_DEVICES = 1000
"""No machine has so many; who asks for more is told of those that are missing."""


def granted(requests: Sequence[DeviceRequest], folders: Sequence[str]) -> Edits:
    """Return the container edits for the requested devices. Raises ShoalError for an unknown device."""
    known = cdi.read(folders)
    for path, why in known.faults.items():
        log.warning("a CDI spec can't be used", extra={"path": path, "reason": why})
    return joined([cdi.edits(known, names(each, known.vendors, on=bool(folders))) for each in requests])


def names(request: DeviceRequest, vendors: Collection[str], *, on: bool = True) -> list[str]:
    """Return the fully qualified CDI names of the requested devices. `vendors` are those with devices on this
    node; `on` says whether CDI is enabled at all."""
    if request.driver == "cdi" and on:
        if request.count:
            raise ShoalError("unexpected count in CDI device request")
        if request.options:
            raise ShoalError("unexpected options in CDI device request")
        return request.device_ids or []
    ids = _ids(request)
    vendor = _vendor(request, vendors, on=on)
    return [each if "=" in each else f"{vendor}/gpu={each}" for each in ids]


def _vendor(request: DeviceRequest, vendors: Collection[str], *, on: bool) -> str:
    """Whose GPUs are meant."""
    driver = request.driver
    if "nvidia.com" in vendors and (driver in ("nvidia", "nvidia.cdi") or _offers(_NVIDIA, request)):
        return "nvidia.com"
    if on and (driver == "amd" or _offers(_AMD, request)):
        if "amd.com" in vendors:
            return "amd.com"
        if "nvidia.com" in vendors:
            raise ShoalError("AMD CDI spec not found")
        raise ShoalError("failed to discover GPU vendor from CDI: no known GPU vendor found")
    wanted = " ".join(f"[{' '.join(each)}]" for each in request.capabilities or ())
    raise ShoalError(f'could not select device driver "{driver}" with capabilities: [{wanted}]')


def _offers(capabilities: frozenset[str], request: DeviceRequest) -> bool:
    return not request.driver and any(capabilities.issuperset(each) for each in request.capabilities or ())


def _ids(request: DeviceRequest) -> list[str]:
    if request.count and request.device_ids:
        raise ShoalError("cannot set both Count and DeviceIDs on device request")
    if request.count < 0:
        return ["all"]
    return request.device_ids or [str(number) for number in range(min(request.count, _MAX_DEVICES))]
