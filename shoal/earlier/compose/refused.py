"""Where today's reading of a key is refused and the first release's was another, that one is taken."""

from collections.abc import Iterator, Sequence, Set

from shoal.compose.syntax.merging import PARTS
from shoal.compose.syntax.node import Node

Key = tuple[str, ...]
"""A key is a service's key, such as `services.web.image`, or a whole network, volume, secret or config."""


def refused_keys(roots: Sequence[Node], paths: Set[str]) -> dict[Key, set[str]]:
    """Return the keys that hold one of the mistakes at `paths`, each with the paths of all its values."""
    held: dict[Key, set[str]] = {}
    for root in roots:
        for key, node in _keys(root):
            held.setdefault(key, set()).update(each.path for each in node.within())
    return {key: within for key, within in held.items() if within & paths}


def _keys(root: Node) -> Iterator[tuple[Key, Node]]:
    for part in root.items.keys() & PARTS:
        for name, entry in root.items[part].items.items():
            if part != "services" or name.startswith("x-"):
                yield (part, name), entry
            else:  # the first release's `environment` holds all variables, so no `env_file` may go alone
                yield from (((part, name, k), item) for k, item in entry.items.items() if k != "env_file")


def with_earlier(roots: Sequence[Node], earlier: Node, key: Key) -> list[Node]:
    """Return the files' trees with the earlier reading of a key, in the last file that has the key."""
    last = max((number for number, root in enumerate(roots) if _at(root, key) is not None), default=-1)
    return [_put(root, key, _at(earlier, key) if n == last else None) for n, root in enumerate(roots)]


def _at(node: Node, key: Key) -> Node | None:
    if not key:
        return node
    return _at(node.items[key[0]], key[1:]) if key[0] in node.items else None


def _put(node: Node, key: Key, value: Node | None) -> Node:
    if key[0] not in node.items:
        return node
    inner = _put(node.items[key[0]], key[1:], value) if key[1:] else value
    rest = {name: item for name, item in node.items.items() if name != key[0]}
    return node.of(rest if inner is None else {**node.items, key[0]: inner})
