"""After `shoal swarm join`, this module finds out whether the node can exchange packets with the others."""

import msgspec

from cluster.errors import ShoalError
from cluster.protocol.diagnosis import ClusterDiagnosis
from cluster.protocol.reachability import losses, sentences
from shoal.client.engine.requests import Engine


def warnings(engine: Engine) -> list[str]:
    """Return the problems of the node's paths, with their advice. A loss counts if it is there twice: tunnels
    and packet rules for a new node take a moment."""
    try:
        report = _probe(engine)
        lost = losses(report)
        if any(lost):
            report = _probe(engine)
            lost = lost.also_in(losses(report))
    except ShoalError as error:
        return [f"the paths to the other nodes were not probed ({error}): try `shoal doctor --cluster`"]
    names = {node.id: node.hostname or node.id for node in report.nodes}
    public = {node.id: node.public_address for node in report.nodes}
    return list(sentences(lost, names.__getitem__, public.__getitem__, report.data_port))


def _probe(engine: Engine) -> ClusterDiagnosis:
    return msgspec.convert(engine.get("/shoal/cluster/diagnosis", brief=True), ClusterDiagnosis)
