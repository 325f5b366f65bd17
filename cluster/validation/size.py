"""Specifications and their labels are bounded in bytes. Pure.

Earlier releases stored larger ones. A change is refused only for what it adds to them.
"""

from collections.abc import Iterator, Mapping

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.depends_on import LABEL as DEPENDS_ON
from cluster.extensions.http import PATH
from cluster.objects import Cluster, Config, Network, Node, Secret, StoreObject, Volume
from cluster.spec import ConfigSpec, SecretSpec, ServiceMode, ServiceSpec
from cluster.spec.stored_form import with_defaults
from cluster.values.stack_label import STACK

MAX_OF_LABEL = {PATH: 1 << 10, DEPENDS_ON: 16 << 10, STACK: 255}
"""The values of these labels may have so many bytes."""
MAX_SPEC = 256 << 10
"""A specification may have so many bytes as JSON, with its defaults and without a secret's or config's
data."""
MAX_KEY = MAX_LABEL = MAX_SPEC
"""Other labels have no bound but that of their specification."""
_SMALL = 8 << 10
"""Defaults can't take a service of so many bytes beyond `MAX_SPEC`. They add most to ports: 40 bytes to 3."""
_STEP = 4 << 10
"""Beyond `MAX_SPEC` an update may add so much, as for an image with a longer name."""
_CEILING = 288 << 10
"""Such steps end here. One write holds a service's ports five times: in the specification, the previous one,
the history, and twice in the endpoint."""
_FEWER_PORTS = (
    "Publish at most 2500 ports, or none and use the node's own network: `network_mode: host`, "
    "or `--network host`"
)


def check_service_size(spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Refuse a service's spec that is too large, in place of `stored`. Raises InvalidArgument."""
    _check_labels(spec.labels, stored.labels if stored else None)
    if _size(spec) > _SMALL:
        _check_whole("service", _unscaled(spec), _unscaled(stored) if stored else None)


def check_size(old: StoreObject | None, new: StoreObject | None) -> None:
    """Refuse a change that makes an object too large; services have their own check. Raises
    InvalidArgument."""
    if not isinstance(new, Network | Secret | Config | Volume | Node | Cluster):
        return
    stored = old.spec if isinstance(old, Network | Secret | Config | Volume | Node | Cluster) else None
    _check_labels(new.spec.labels, stored.labels if stored else None)
    _check_whole(new.kind, _without_data(new.spec), _without_data(stored) if stored else None)


def _unscaled(spec: ServiceSpec) -> ServiceSpec:
    """Return what counts of a service: scaling or restarting it changes nothing of that."""
    filled = with_defaults(spec)
    return replace(filled, mode=ServiceMode(), task_template=replace(filled.task_template, force_update=0))


def _without_data(spec: msgspec.Struct) -> msgspec.Struct:
    return replace(spec, data="") if isinstance(spec, SecretSpec | ConfigSpec) else spec


def _has_error_pages(spec: ServiceSpec) -> bool:
    return any(key.startswith("shoal.http.") and ".error-" in key for key in spec.labels or {})


def _check_labels(labels: Mapping[str, str] | None, stored: Mapping[str, str] | None) -> None:
    for key, limit in MAX_OF_LABEL.items():
        value = (labels or {}).get(key, "")
        if (stored or {}).get(key) != value and (size := _bytes(value)) > limit:
            raise InvalidArgument(f"label {key}: its value has {size} bytes; the limit is {limit}")


def _check_whole(kind: str, spec: msgspec.Struct, stored: msgspec.Struct | None) -> None:
    size = _size(spec)
    if size <= MAX_SPEC:
        return
    if stored is not None:
        before = _size(stored)
        if size <= before + _STEP and not before <= _CEILING < size:
            return
    largest, place = max(_parts(spec, ""))
    advice = _FEWER_PORTS if place == "EndpointSpec.Ports" else "Put large data into a config"
    if isinstance(spec, ServiceSpec) and place == "Labels" and _has_error_pages(spec):
        advice = "Error pages are stored there: make them smaller, or use one `error-page` for all"
    raise InvalidArgument(
        f"the {kind}'s specification has {size} bytes, {largest} of them in {place}; the limit is "
        f"{MAX_SPEC}. {advice}"
    )


def _parts(value: object, path: str) -> Iterator[tuple[int, str]]:
    """Yield the size of each list, map and value, with its path in the Engine's JSON."""
    if not isinstance(value, msgspec.Struct):
        yield _size(value), path
        return
    for field in msgspec.structs.fields(value):
        yield from _parts(getattr(value, field.name), f"{path}.{field.encode_name}".removeprefix("."))


def _bytes(text: str) -> int:
    return len(text.encode(errors="surrogatepass"))


def _size(value: object) -> int:
    return len(msgspec.json.encode(value))
