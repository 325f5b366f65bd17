"""Clusters and nodes of other versions, for the API's tests."""

from msgspec.structs import replace

from cluster.objects import EngineDescription, Node, NodeDescription
from cluster.objects.formats import KNOWS_NEWEST, PREVIOUS_FORMAT
from cluster.spec import NodeSpec
from cluster.states import Role
from manager.store import Transaction
from tests.unit.api.manager import Api
from worker.node import Machine

TODAY = Machine.read().describe({}).engine
PREVIOUS = replace(TODAY, version="0.5.0", knows=tuple(each for each in TODAY.knows if each != KNOWS_NEWEST))
OLDER = EngineDescription(version="0.4.0", knows=("audit", "stack"))


async def upgraded(api: Api) -> None:
    """Make the cluster one that the previous version founded, and whose manager has been upgraded since."""

    def write(tx: Transaction) -> None:
        tx.update(replace(tx.cluster(), format=PREVIOUS_FORMAT.value))
        tx.update(replace(tx.get(Node, "founder"), description=NodeDescription(hostname="m1", engine=TODAY)))

    await api.manager.store.update(write)


async def add_node(api: Api, name: str, engine: EngineDescription, role: Role = Role.WORKER) -> None:
    description = NodeDescription(hostname=name, engine=engine)
    await api.node(name, name, description=description, role=role, spec=NodeSpec(role=role))
