"""Merge the trees of Compose files as the first release did: key by key, and every later value wins."""

from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import X_SHOAL, plain

_PAIRS = frozenset({"environment", "labels", "sysctls", "extra_hosts", "driver_opts", "options"})
_NAMES = frozenset({"networks", "depends_on"})
_ONE_OR_MORE = frozenset({"dns", "dns_search", "dns_opt", "tmpfs", "env_file"})
_REPLACED = frozenset({"command", "entrypoint", "test"})


def merge(base: Node, over: Node, path: tuple[str, ...] = ()) -> Node:
    """Merge two trees. Raises ComposeError where one has a list or mapping and the other has not."""
    key = path[-1] if path else ""
    in_service = len(path) > 2 and path[0] == "services"
    if over.value is None:
        return over if X_SHOAL in path[:-1] else base
    if base.value is None or (in_service and key in _REPLACED):
        return over
    if key in _PAIRS or (in_service and key in _NAMES):
        base, over = _as_mapping(base, key), _as_mapping(over, key)
    if in_service and key in _ONE_OR_MORE:
        base, over = (each.of([each]) if isinstance(each.value, str) else each for each in (base, over))
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        if key == "logging" and _driver(base) != _driver(over):
            return over
        merged = dict(base.value)
        for name, item in over.value.items():
            merged[name] = merge(merged[name], item, (*path, name)) if name in merged else item
        return over.of(merged)
    if isinstance(base.value, list) and isinstance(over.value, list):
        return over.of(list({_identity(item, key): item for item in (*base.value, *over.value)}.values()))
    if isinstance(base.value, list | dict) or isinstance(over.value, list | dict):
        raise ComposeError(over, f"this is {over.kind}, but {base.file}:{base.line} has {base.kind} here")
    return over


def _as_mapping(node: Node, key: str) -> Node:
    if not isinstance(node.value, list):
        return node
    pairs = {}
    for item in node.value:
        if not isinstance(item.value, str):
            raise ComposeError(item, f"this is {item.kind}, but it must be a text")
        sign = ":" if key == "extra_hosts" and "=" not in item.value else "="
        name, equals, value = item.value.partition(sign)
        pairs[name] = item.of(type(item.value)(value) if equals else None)
    return node.of(pairs)


def _driver(logging: Node) -> object:
    return logging.items["driver"].value if "driver" in logging.items else "json-file"


def _identity(item: Node, key: str) -> str:
    """Return what a later item of a list must share with this one to take its place."""
    if key not in ("volumes", "secrets", "configs"):
        return repr(plain(item))
    if isinstance(item.value, str):
        return item.value.split(":")[:2][-1]
    return str(plain(item.items.get("target") or item.items.get("source") or item))
