"""Merge the trees of Compose files by the specification: mappings key by key, lists joined. Pure.

What has a mistake is merged somehow: the readers tell of it afterwards.
"""

from collections.abc import Callable, Hashable, Iterator

from shoal.compose.sections import mounts
from shoal.compose.syntax import reading
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import ComposeError, Node, Override, Reset
from shoal.compose.syntax.reading import X_SHOAL

Path = tuple[str, ...]
"""Keys from the top, with `*` for the name of a service, network, volume, secret or config."""


def _of_service(keys: str) -> set[Path]:
    return {("services", "*", *key.split(".")) for key in keys.split()}


_REPLACED = _of_service("command entrypoint healthcheck.test") | {("secrets", "*", X_SHOAL, "command")}
_PAIRS = _of_service(
    "annotations environment labels sysctls deploy.labels build.args build.labels build.additional_contexts"
) | {(part, "*", "labels") for part in ("networks", "volumes", "secrets", "configs")}
_LISTS = _of_service("dns dns_opt dns_search env_file label_file tmpfs")


def merge(base: Node, over: Node, path: Path = ()) -> Node:
    """Return one tree over another. The result keeps the tags of `over`: see `without_tags`."""
    if isinstance(over, Reset | Override):
        return over
    if isinstance(base, Reset):
        return Override(over.value, over.file, over.line, over.path)
    key = path[2] if len(path) > 2 and path[0] == "services" else ""
    if path in _REPLACED or path[:-1] in _PAIRS or (key == "ulimits" and len(path) == 4):
        return over
    if over.value is None:
        return base
    if len(path) == 3 and key == X_SHOAL:
        return _options(base, over)
    if len(path) == 3 and key == "logging" and _other_driver(base, over):
        return over
    old, new = _long(base, path).value, _long(over, path).value
    if isinstance(old, dict) and isinstance(new, dict):
        merged = dict(old)
        for name, item in new.items():
            inner = (*path, "*" if len(path) == 1 else name)
            merged[name] = merge(old[name], item, inner) if name in old else item
        return base.of(merged)
    if isinstance(old, list) and isinstance(new, list):
        return base.of(_pools(old, new) if path[2:] == ("ipam", "config") else [*old, *new])
    return over


def _long(node: Node, path: Path) -> Node:
    """Return a value in the one of its forms that can be merged."""
    value, key = node.value, path[2:] if path[:1] == ("services",) else ()
    if isinstance(value, str):
        if key == ("build",):
            return node.of({"context": _untagged(node)})
        return node.of([_untagged(node)]) if path in _LISTS else node
    if isinstance(value, dict) and key == ("extra_hosts",):
        return node.of([host for name, item in value.items() for host in _hosts(name, item)])
    if not isinstance(value, list) or not all(isinstance(item.value, str) for item in value):
        return node
    if path in _PAIRS:
        return node.of(dict(map(_pair, value)))
    if key == ("networks",):
        return node.of({str(item.value): item.of(None) for item in value})
    if key == ("depends_on",):
        usual: dict[str, str | bool] = {"condition": "service_started", "required": True}
        return node.of(
            {str(item.value): item.of({k: item.child(k, v) for k, v in usual.items()}) for item in value}
        )
    return node


def _pair(item: Node) -> tuple[str, Node]:
    name, equals, text = str(item.value).partition("=")
    if isinstance(item.value, Filled):
        text = Filled.of(text, item.value.written.removeprefix(f"{name}="))
    return name, item.of(text if equals else None)


def _hosts(name: str, item: Node) -> Iterator[Node]:
    for address in item.listed:
        yield address.of(f"{name}={address.value}")


def _other_driver(base: Node, over: Node) -> bool:
    drivers = [node.items["driver"].value for node in (base, over) if "driver" in node.items]
    return len(drivers) == 2 and drivers[0] != drivers[1]


def _pools(old: list[Node], new: list[Node]) -> list[Node]:
    """Merge a network's address pools by their subnets; as in Compose, only the later file's remain."""
    earlier = {_field(pool, "subnet"): pool for pool in old}
    return [merge(earlier.get(_field(pool, "subnet"), pool), pool) for pool in new]


def _options(base: Node, over: Node) -> Node:
    """Merge `x-shoal`, in which nested mappings and dots mean the same, and null removes a key."""
    merged = dict(_leaves(base, ""))
    for key, item in _leaves(over, ""):
        if isinstance(item, Reset | Override):
            merged = {name: each for name, each in merged.items() if not name.startswith(f"{key}.")}
        if item.value is None and key in merged:
            item = Reset(None, item.file, item.line, item.path)
        merged[key] = item
    nested: dict[str, Node] = {}
    for key, item in merged.items():  # a group again, as an option may be written as a mapping
        group, dot, rest = key.partition(".")
        if dot and group not in merged:
            nested[group] = base.child(group, {**nested.get(group, base.of(None)).items, rest: item})
        else:
            nested[key] = item
    return base.of(nested)


def _leaves(node: Node, prefix: str) -> Iterator[tuple[str, Node]]:
    for key, item in node.items.items():
        if item.items and type(item) is Node:
            yield from _leaves(item, f"{prefix}{key}.")
        else:
            yield prefix + key, item


def _untagged(node: Node) -> Node:
    return Node(node.value, node.file, node.line, node.path)


def without_tags(node: Node) -> Node:
    """Return the tree without what is reset, and without its tags."""
    value = node.value
    if isinstance(value, dict):
        value = {key: without_tags(item) for key, item in value.items() if not isinstance(item, Reset)}
    elif isinstance(value, list):
        value = [without_tags(item) for item in value if not isinstance(item, Reset)]
    elif type(node) is Node:
        return node
    return Node(value, node.file, node.line, node.path)


def _field(item: Node, *keys: str) -> str:
    return next((str(item.items[key].value) for key in keys if key in item.items), "")


def _mount(item: Node) -> str:
    try:
        return (_field(item, "target") if item.items else mounts.short(item)["target"]).rstrip("/")
    except ComposeError:
        return str(item.value)


def _reference(folder: str) -> Callable[[Node], str]:
    def target(item: Node) -> str:
        name = _field(item, "target", "source") if item.items else str(item.value)
        return name if name.startswith("/") else folder + name

    return target


def _device(item: Node) -> str:
    return _field(item, "target", "source") if item.items else str(item.value).split(":")[:2][-1]


def _whole(item: Node) -> str:
    return repr(reading.plain(item))


_IDENTITY: dict[str, Callable[[Node], Hashable]] = {
    "volumes": _mount,
    "secrets": _reference("/run/secrets/"),
    "configs": _reference("/"),
    "devices": _device,
    "tmpfs": lambda item: str(item.value).partition(":")[0],
    **dict.fromkeys(("dns", "dns_opt", "dns_search", "extra_hosts", "group_add", "links"), _whole),
}


def unique(service: Node) -> Node:
    """Return a service in whose lists a later item has taken the place of an earlier one like it."""
    items = dict(service.items)
    for key, identity in _IDENTITY.items():
        if key in items and isinstance(listed := items[key].value, list):
            items[key] = items[key].of(list({identity(item): item for item in listed}.values()))
    return service.of(items) if items else service
