"""Objects of a later kind are written only when no manager would stop at them."""

import pytest

from cluster.objects import EngineDescription, ManagerStatus, Node, NodeDescription
from cluster.states import Role

MEMBER = ManagerStatus(address="192.0.2.1:2377")
OLD = NodeDescription(hostname="old")
NEW = NodeDescription(hostname="new", engine=EngineDescription(knows=("volume",)))


@pytest.mark.parametrize(
    ("node", "stops"),
    [
        (Node(id="old", role=Role.MANAGER, manager_status=MEMBER, description=OLD), True),
        (Node(id="old, and about to be a member", role=Role.MANAGER, description=OLD), True),
        (Node(id="a member that has not told yet", role=Role.MANAGER, manager_status=MEMBER), True),
        (Node(id="new", role=Role.MANAGER, manager_status=MEMBER, description=NEW), False),
        (Node(id="an old worker", description=OLD), False),
        (Node(id="the answer to its join was lost", role=Role.MANAGER), False),
    ],
    ids=lambda each: getattr(each, "id", ""),
)
def test_who_stops_at_them(node: Node, stops: bool) -> None:
    assert node.stops_at("volume") is stops
