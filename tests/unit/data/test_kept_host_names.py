"""A replica with data keeps its host name, also the one that an earlier release gave it."""

import re
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.objects import Task
from cluster.objects.restore import Restore, RestoreStep, StepKind
from manager.backup.holds import follow_host_names
from manager.data.host_names import names_of, usual_name
from tests.unit.deployments.live import Json, Live, live_cluster, remove, service

DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
GLOBAL = {"Mode": {"Global": {}}}


@pytest.fixture
async def live() -> AsyncIterator[Live]:
    async with live_cluster() as cluster:
        yield cluster


def names(live: Live) -> list[str]:
    """The stand-in's containers have their tasks' ids."""
    return sorted(task.host_name or task.id[:12] for task in live.view.all(Task) if task.running)


def test_names_are_dns_labels_that_differ() -> None:
    made = {usual_name(f"{name}.{slot}") for name in ("My_db", "x" * 63) for slot in (1, 2, "@a.example")}
    assert len(made) == 6
    assert [each for each in made if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,61}[a-z0-9]", each)] == []


@pytest.mark.parametrize(
    ("spec", "expected"), [({}, ["shop-mq-1"]), (GLOBAL, ["shop-mq-host1", "shop-mq-host2"])]
)
async def test_new_replicas_need_no_record(live: Live, spec: Json, expected: list[str]) -> None:
    for image in ("v1", "v2"):
        await live.deploy(service("mq", image, Container=DATA, Spec=spec))
        assert names(live) == expected
    assert live.view.cluster().host_names == {}


@pytest.mark.parametrize("spec", [{}, GLOBAL])
async def test_an_existing_replica_keeps_its_name_even_through_down_and_up(live: Live, spec: Json) -> None:
    await live.deploy(service("mq", Container=DATA, Spec=spec))
    await live.depose()
    for task in list(live.view.all(Task)):  # it runs under its container's id
        await live.store.update(lambda tx, task=task: tx.update(replace(task, host_name="")))
    before = names(live)
    await live.elect()
    await live.run(1)
    assert live.starts["mq", "v1"] == len(before)
    await remove(live)
    for image in ("v1", "v2"):
        await live.deploy(service("mq", image, Container=DATA, Spec=spec))
        assert names(live) == before


async def test_a_plain_stack_keeps_names_only_once_it_is_safe(live: Live) -> None:
    await live.deploy(service("mq", Container=DATA), Defaults="plain")
    before = names(live)
    assert before != ["shop-mq-1"]
    await live.deploy(service("mq", "v2", Container=DATA), Defaults="safe")
    assert names(live) == before


@pytest.mark.parametrize("spec", [{}, GLOBAL])
async def test_a_volume_takes_its_name_to_another_cluster_and_node(live: Live, spec: Json) -> None:
    def mq(host: str) -> Json:
        placement = {"Placement": {"Constraints": [f"node.hostname=={host}"]}}
        return service("mq", Container=DATA, Spec=spec, Template=placement)

    await live.deploy(mq("host1"))
    step = RestoreStep(
        kind=StepKind.VOLUME,
        name="shop_data",
        host="host1",
        node_id="host2",
        done=True,
        host_names=names_of(live.view, ["shop_mq"]),
    )
    restore = Restore(subject="stack shop", backup="first", steps=(step,))
    async with live_cluster() as other:
        await other.store.batch([lambda tx: follow_host_names(tx, None, restore)])
        await other.deploy(mq("host2"))
        assert names(other) == names(live)
