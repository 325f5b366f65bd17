"""Turn the keys of a Compose service that `docker stack` ignores into `shoal.container.*` labels."""

from collections.abc import Iterator

from cluster.extensions.container import ALL, label
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import Config

_KEYS = {
    "cgroup": "cgroupns",
    "cgroupns_mode": "cgroupns",
    "ipc": "ipc",
    "pid": "pid",
    "privileged": "privileged",
    "shm_size": "shm-size",
}
"""And the label's name."""
_OF_ONE_HOST = ("container:", "service:", "shareable", "none")
"""Namespaces that only containers beside each other can share: ignored, as by docker."""
_CAPABILITIES = ("gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display")
_VENDORS = {"nvidia": "nvidia.com", "amd": "amd.com"}
"""Drivers whose GPUs have names of their own."""


def labels(given: Config) -> dict[str, str]:
    """Return the labels for a service's container options."""
    found = {
        label(name): "true" if given[key] is True else given[key]
        for key, name in _KEYS.items()
        if key in given and key not in ignored(given)
    }
    requests = [*_of_gpus(given), *_reserved(given)]
    devices = [*given.get("devices", ()), *(name for each in requests for name in _named(each))]
    gpus = [id for each in requests if not each.get("driver") for id in _ids(each)]
    if devices:
        found[label("device")] = ",".join(devices)
    if gpus:
        found[label("gpus")] = ALL if ALL in gpus else f"device={','.join(gpus)}"
    return found


def ignored(given: Config) -> list[str]:
    """Return those of a service's namespace keys that have no effect in a cluster."""
    return [key for key in ("ipc", "pid") if str(given.get(key, "")).startswith(_OF_ONE_HOST)]


def read_devices(node: Node) -> list[str]:
    """Read `devices`, each as `SOURCE:TARGET:PERMISSIONS` or as a name."""
    return reading.items(node, _device)


def _device(item: Node) -> str:
    if not isinstance(item.value, dict):
        return reading.word(item)
    parts = reading.section(item, dict.fromkeys(("source", "target", "permissions"), reading.text))
    return ":".join(parts[key] for key in ("source", "target", "permissions") if key in parts)


def read_gpus(node: Node) -> str | list[Config]:
    """Read `gpus`: `all`, or a list of requests."""
    if isinstance(node.value, list):
        return read_requests(node)
    if node.value != ALL:
        raise ComposeError(node, "write all, or a list of requests such as {count: 1}")
    return ALL


def read_requests(node: Node) -> list[Config]:
    """Read requests for GPUs, or for a driver's devices by name."""
    return reading.items(node, lambda item: reading.section(item, _REQUEST, ("count",)))


def _count(node: Node) -> int | str:
    return ALL if node.value == ALL else reading.count(node)


_REQUEST: dict[str, reading.Reader] = {
    "capabilities": lambda node: reading.items(node, reading.choice(*_CAPABILITIES)),
    "count": _count,
    "device_ids": reading.strings,
    "driver": reading.choice("cdi", *_VENDORS),
    "options": reading.ignored,
}


def _of_gpus(given: Config) -> list[Config]:
    gpus = given.get("gpus", [])
    return [{}] if gpus == ALL else gpus


def _reserved(given: Config) -> list[Config]:
    found: list[Config] = (
        given.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", [])
    )
    return found


def _ids(request: Config) -> list[str]:
    """Without a number or names, all are meant."""
    count = request.get("count", ALL)
    return request.get("device_ids") or ([ALL] if count == ALL else [str(number) for number in range(count)])


def _named(request: Config) -> Iterator[str]:
    """The whole names of devices, if the driver is known."""
    if driver := request.get("driver"):
        vendor = _VENDORS.get(driver)
        yield from (f"{vendor}/gpu={id}" if vendor else id for id in _ids(request))
