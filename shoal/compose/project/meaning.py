"""Compare definitions of different files by what they mean with each file's own folder and variables."""

from shoal.compose.project.merging import unique, without_tags
from shoal.compose.project.origin import origin, path
from shoal.compose.project.service import ServiceReader, variable_pairs
from shoal.compose.sections import payloads
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

_RESOLVED = ("env_file", "environment", "label_file", "labels", "volumes")
"""These keys of a service depend on its file's folder or variables, as `build` does."""


def same_meaning(part: str, one: Node, other: Node) -> bool:
    """Return whether two services, secrets … can stand for each other."""
    one, other = without_tags(one), without_tags(other)
    try:
        return _meaning(part, one) == _meaning(part, other)
    except ComposeError:  # its reader reports it, if it is in use
        return reading.plain(one) == reading.plain(other) and _origins(one) == _origins(other)


def _origins(node: Node) -> list[object]:
    return [(origin(each).folder, origin(each).variables) for each in node.within()]


def _meaning(part: str, node: Node) -> object:
    if part == "services":
        return _service(unique(node))
    if part in ("secrets", "configs"):
        return _payload(node, secret=part == "secrets")
    return reading.plain(node)


def _payload(node: Node, *, secret: bool) -> object:
    payload = payloads.read("", node, origin(node.items.get("file", node)).folder, secret=secret)
    name, command = payload.get("environment"), payloads.command_of(payload)
    value = name and origin(node.items["environment"]).variables.get(name)
    return payload, value, command and origin(node.items[X_SHOAL].items["command"]).folder


def _service(node: Node) -> object:
    items = reading.mapping(node)
    resolved = ServiceReader(Remarks())("", node.of({key: items[key] for key in _RESOLVED if key in items}))
    for mount in resolved.get("volumes", ()):
        del mount["place"]
        if "path" in mount:  # an absolute path may be the node's, and `~` gives its volume another name
            mount["source"] = mount["source"][0] if mount["source"].startswith(("/", "~")) else ""
    others = {key: reading.plain(item) for key, item in items.items() if key not in _RESOLVED}
    if "build" in items and items["build"].value is not None:
        others["build"] = _build(items["build"])
    return resolved, others


def _build(node: Node) -> object:
    items = {"context": node} if isinstance(node.value, str) else reading.mapping(node)
    build = {key: reading.plain(item) for key, item in items.items()}
    build["context"] = path(items.get("context", node.of(".")))
    if "args" in items:
        build["args"] = variable_pairs(items["args"])
    if more := items.get("additional_contexts"):
        build["additional_contexts"] = {
            name: text if ":" in (text or "") else path(more.items.get(name, more).of(text))
            for name, text in reading.pairs(more).items()
        }
    return build
