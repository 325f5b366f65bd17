"""Select the services of the active profiles, and the secrets and configs that they use. Pure.

Of the other services, only their use of volumes is read: they may be deployed, now or later.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import suppress

from shoal.compose.profiles import ALL
from shoal.compose.project.service import ServiceReader
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongFile, LongPayload, LongService, PayloadPart
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

STORAGE_KEYS = ("volumes_from", "tmpfs", "user", "scale", "deploy", X_SHOAL)
"""Besides `volumes`, these keys of a service decide about volumes and affinity groups."""


def with_profiles(root: Node, active: Collection[str], remarks: Remarks) -> tuple[Node, list[str]]:
    """Return the tree without the services of inactive profiles, and their names. Raises ComposeError."""
    if (services := root.items.get("services")) is None:
        return root, []
    kept, left_out = {}, []
    for name, service in services.items.items():
        node = service.items.get("profiles")
        profiles = reading.one_or_more(node) if node is not None else []
        if not profiles or ALL in active or any(each in active for each in profiles):
            kept[name] = service
        else:
            left_out.append(name)
            remarks.warn(service, f"left out: add --profile {profiles[0]} to deploy it")
    if left_out and not kept:
        raise ComposeError(services, "every service has a profile, and none is active: add --profile NAME")
    return root.of({**root.items, "services": services.of(kept)}), left_out


def used_payloads(config: LongFile, part: PayloadPart) -> dict[str, LongPayload]:
    """Return the secrets or configs that services use. Compose reads no others, nor does a deployment."""
    names = {name for service in config["services"].values() for name in _names(service, part)}
    return {key: payload for key, payload in config.get(part, {}).items() if key in names}


def _names(service: LongService, part: PayloadPart) -> Iterator[str]:
    yield from (reference.get("source", "") for reference in service.get(part, ()))
    if part == "secrets":
        labels = service.get("deploy", {}).get("labels", {})
        for text in (*service.get(X_SHOAL, {}).values(), *labels.values()):
            yield from re.split(r"[\s,=]+", text or "")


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
