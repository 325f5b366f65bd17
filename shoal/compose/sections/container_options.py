"""Turn the keys of a Compose service that `docker stack` ignores into `shoal.container.*` labels."""

from collections.abc import Iterator
from typing import Final

from cluster.extensions.container import ALL, label
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import GPU_VENDORS, LongRequest, LongService
from shoal.compose.syntax.node import ComposeError, Node

_KEYS: Final = ("cgroup", "cgroupns_mode", "ipc", "pid", "privileged", "shm_size")
_LABELS = {"cgroup": "cgroupns", "cgroupns_mode": "cgroupns", "shm_size": "shm-size"}
"""The other keys' labels have their names."""
_OF_ONE_HOST = ("container:", "service:", "shareable", "none")
"""Namespaces that only containers beside each other can share: ignored, as by docker."""


def labels(given: LongService) -> dict[str, str]:
    """Return the labels for a service's container options."""
    options = {
        label(_LABELS.get(key, key)): "true" if given[key] is True else str(given[key])
        for key in _KEYS
        if key in given and key not in ignored(given)
    }
    asked = given.get("gpus", [])
    requests = [*([LongRequest()] if isinstance(asked, str) else asked), *reserved_devices(given)]
    devices = [*given.get("devices", ()), *(name for each in requests for name in _named(each))]
    gpus = [id for each in requests if not each.get("driver") for id in _ids(each)]
    if devices:
        options[label("device")] = ",".join(devices)
    if gpus:
        options[label("gpus")] = ALL if ALL in gpus else f"device={','.join(gpus)}"
    return options


def ignored(given: LongService) -> list[str]:
    """Return those of a service's namespace keys that have no effect in a cluster."""
    return [key for key in ("ipc", "pid") if given.get(key, "").startswith(_OF_ONE_HOST)]


def read_devices(node: Node) -> list[str]:
    """Read `devices`, each as `SOURCE:TARGET:PERMISSIONS` or as a name."""
    return reading.items(node, _device)


def _device(item: Node) -> str:
    if not isinstance(item.value, dict):
        return reading.word(item)
    parts = reading.section(item, dict.fromkeys(("source", "target", "permissions"), reading.text))
    return ":".join(parts[key] for key in ("source", "target", "permissions") if key in parts)


def read_gpus(node: Node) -> str | list[LongRequest]:
    """Read `gpus`: `all`, or a list of requests."""
    if isinstance(node.value, list):
        return reading.items(node, lambda item: reading.record(item, LongRequest))
    if node.value != ALL:
        raise ComposeError(node, "write all, or a list of requests such as {count: 1}")
    return ALL


def reserved_devices(given: LongService) -> list[LongRequest]:
    """Return the requests among a service's reservations."""
    return given.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", [])


def _ids(request: LongRequest) -> list[str]:
    """Without a number or names, all are meant."""
    count = request.get("count", ALL)
    return request.get("device_ids") or (
        [ALL] if isinstance(count, str) else [str(number) for number in range(count)]
    )


def _named(request: LongRequest) -> Iterator[str]:
    """The whole names of devices, if the driver is known."""
    if driver := request.get("driver"):
        vendor = GPU_VENDORS.get(driver)
        yield from (f"{vendor}/gpu={id}" if vendor else id for id in _ids(request))
