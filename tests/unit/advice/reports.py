"""Nodes connect, and report the marks of their data."""

from msgspec.structs import replace

from cluster.objects import DataClaim, Node
from cluster.objects.data_claim import DataMark
from cluster.protocol.messages import Hello
from cluster.states import Role
from manager.dispatcher.channel import PeerIdentity
from manager.dispatcher.registration import register
from tests.unit.deployments.command_line import Shell


def claimed_marks(shoal: Shell) -> dict[str, DataMark]:
    return {claim.source: claim.mark for claim in shoal.live.view.all(DataClaim)}


async def connect(
    shoal: Shell, name: str, marks: dict[str, DataMark], node_id: str = "", **more: object
) -> None:
    model = shoal.live.view.get(Node, "host1").description
    volumes = {source: 1 for source in marks if not source.startswith("/")}
    hello = Hello(description=replace(model, hostname=name, data_marks=marks, local_volumes=volumes, **more))
    peer = PeerIdentity(node_id or name, Role.WORKER, f"192.0.2.1{name[-1]}")
    await shoal.live.store.update(lambda tx: register(tx, peer, hello))
    await shoal.live.run(2)
