"""Users expect replicas on several nodes, so commands say when an affinity group keeps them on one."""

from collections.abc import Iterable

from cluster.extensions.affinity import affinity
from shoal.client.engine.requests import Engine, Json
from shoal.client.observing import nodes_by_id


def one_node_notes(engine: Engine, specs: Iterable[Json]) -> list[str]:
    """Return a line for each service with several replicas in an affinity group; none on a single node."""
    notes = []
    for spec in specs:
        count = (spec.get("Mode", {}).get("Replicated") or {}).get("Replicas") or 0
        if count > 1 and affinity(spec.get("Labels")):
            notes.append(
                f"Note: all {count} replicas of {spec['Name']} are kept on one node, by a local volume that "
                "they share or by `affinity`. If that node fails, they all do."
            )
    return notes if notes and len(nodes_by_id(engine)) > 1 else []
