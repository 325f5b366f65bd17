"""An upgraded cluster takes nodes of the previous version until an admin finalizes it, and none older."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import EngineDescription, Node, NodeDescription, Stack, Variables
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT, format_of
from cluster.pki.identity import create_csr
from cluster.protocol.join import JoinRequest
from cluster.states import Role
from manager.store.tables import KINDS
from tests.unit.api.manager import Api
from tests.unit.api.upgrades import OLDER, PREVIOUS, TODAY, add_node, upgraded

FINALIZE = "/shoal/cluster/finalize"
KINDS_OF_THE_PREVIOUS_FORMAT = {
    *("node", "service", "task", "network", "secret", "config", "cluster", "audit", "volume"),
    *("following_volume", "cluster_image", "deployment", "deployment_step", "data_claim", "data_move"),
    *("stack_expiry", "stack_removal", "variables", "stack"),
}


def test_a_description_tells_the_versions_apart() -> None:
    described = [NodeDescription(engine=each) for each in (EngineDescription(), OLDER, PREVIOUS, TODAY)]
    assert [format_of(each) for each in described] == [0, 0, PREVIOUS_FORMAT, NEWEST_FORMAT]


def test_a_new_kind_of_object_must_wait_for_finalize() -> None:
    """A manager of the previous version stops at a kind that it does not know."""
    assert set(KINDS) == KINDS_OF_THE_PREVIOUS_FORMAT


async def test_a_new_cluster_has_nothing_to_finalize(api: Api) -> None:
    before = api.index
    found = await api.ok("POST", FINALIZE)
    assert (found["Format"], found["Finalized"], api.index) == (NEWEST_FORMAT, True, before)


@pytest.mark.parametrize("role", [Role.WORKER, Role.MANAGER])
async def test_finalizing_waits_for_every_node_and_ends_the_migration(api: Api, role: Role) -> None:
    await upgraded(api)
    await add_node(api, "behind", PREVIOUS, role)
    await add_node(api, "never-joined", EngineDescription())
    await api.put(Variables(id="shop", values={"A": "1"}))
    assert "behind" in (await api.ok("GET", "/shoal/overview"))["Note"]
    status, refusal = await api("POST", FINALIZE)
    assert status == 400
    assert "behind" in refusal["message"]
    assert (await api.ok("GET", "/shoal/cluster/format"))["Format"] == PREVIOUS_FORMAT

    await api.manager.store.update(lambda tx: tx.delete(Node, "behind"))
    assert (await api.ok("POST", FINALIZE))["Finalized"]
    assert api.manager.store.view().get(Stack, "shop").variables == {"A": "1"}
    assert not (await api.ok("GET", "/shoal/overview"))["Note"]


@pytest.mark.parametrize("role", ["worker", "manager"])
async def test_a_node_joins_only_if_it_reads_the_cluster_s_format(api: Api, role: str) -> None:
    token = getattr(api.manager.store.view().cluster().root_ca.join_tokens, role)
    request = JoinRequest(token=token, csr=create_csr()[1].decode(), address="10.0.0.2")
    with pytest.raises(FailedPrecondition):
        await api.manager.authority.admit(replace(request, format=PREVIOUS_FORMAT))
    await upgraded(api)
    with pytest.raises(FailedPrecondition):
        await api.manager.authority.admit(replace(request, format=PREVIOUS_FORMAT - 1))
    assert (await api.manager.authority.admit(replace(request, format=PREVIOUS_FORMAT))).role == role
