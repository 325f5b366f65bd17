"""Read how the services of inactive profiles use volumes: they may be deployed, now or later. Pure."""

from contextlib import suppress

from shoal.compose.project.service import ServiceReader
from shoal.compose.syntax.long_form import LongService
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

STORAGE_KEYS = ("volumes_from", "tmpfs", "user", "scale", "deploy", X_SHOAL)
"""Besides `volumes`, these keys of a service decide about volumes and affinity groups."""


def storage_of(service: Node) -> LongService:
    """Return a service's volumes and those keys. Its mistakes show when it is deployed."""
    read = ServiceReader(Remarks())
    storage: LongService = {"volumes": []}
    for key in service.items.keys() & STORAGE_KEYS:
        with suppress(ComposeError):
            storage |= read("", service.of({key: service.items[key]}))
    node = service.items.get("volumes")
    for item in node.value if node is not None and isinstance(node.value, list) else ():
        with suppress(ComposeError):
            storage["volumes"] += read("", service.of({"volumes": item.of([item])}))["volumes"]
    return storage
