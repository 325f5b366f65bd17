"""Finds the cluster's current node for a hostname or id in a `--node` option or a restore step. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from cluster.engine_json import Json
from cluster.errors import InvalidArgument
from manager.data.node_names import Named, names


def present_names(nodes: Iterable[Json], by_id: Collection[str] = ()) -> dict[str, str]:
    """Return the restore's name for each node of the API's list, by node id.

    The name is the hostname, or the id if the hostname is ambiguous or the node is in `by_id`.
    """
    return names((Named(e["ID"], e["Description"].get("Hostname", ""), is_ready(e)) for e in nodes), by_id)


def is_ready(node: Json) -> bool:
    """Return whether a node, as the API shows it, is up."""
    return bool(node["Status"]["State"] == "ready")


def ready_by_name(nodes: Sequence[Json], by_id: Collection[str] = ()) -> dict[str, Json]:
    """Return the nodes that are up, by the name that `present_names` gives each node."""
    named = present_names(nodes, by_id)
    return {named[node["ID"]]: node for node in nodes if is_ready(node)}


def name_of(word: str, up: Mapping[str, Json]) -> str:
    """Return the key in `up` of the node whose id or hostname is `word`, or `word` itself if none matches.

    Raises InvalidArgument if several nodes match.
    """
    meant = [name for name, node in up.items() if word in (node["ID"], node["Description"]["Hostname"])]
    if len(meant) > 1:
        raise InvalidArgument(
            f"several nodes have the hostname {word}. In --node, use an ID instead: {' or '.join(meant)}"
        )
    return meant[0] if meant else word


def with_origins(
    choice: Mapping[str, str], known: Collection[str], aliases: Mapping[str, Collection[str]]
) -> dict[str, str]:
    """Return the `--node OLD=NEW` options in `choice`, with each OLD translated to a name in `known`.

    `known` has the node names that the restore uses. A user may give a node's id where the restore uses its
    hostname, or the reverse. `aliases` maps ids to hostnames, and hostnames to ids. An OLD stays unchanged if
    it is already in `known`, or if it is an alias of no known name or of several.
    """

    def origin(word: str) -> str:
        meant = [name for name in known if word in aliases.get(name, ())]
        return meant[0] if word and word not in known and len(meant) == 1 else word

    return {origin(old): new for old, new in choice.items()}
