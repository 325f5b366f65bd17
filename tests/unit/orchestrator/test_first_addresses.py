"""A service's first addresses need no decision, unless their write voided the last one."""

import random

import pytest
from msgspec.structs import replace

from cluster.objects import Endpoint, Service
from cluster.spec import ServiceMode
from manager.orchestrator.orchestrator import Orchestrator
from manager.store import Event
from tests.unit.orchestrator.manager import Manager


async def changed(manager: Manager, **fields: object) -> Event:
    old = manager.store.view().get(Service, "web")
    await manager.store.update(lambda tx: tx.update(replace(old, **fields)))
    return Event(old, manager.store.view().get(Service, "web"))


async def with_one_task() -> tuple[Manager, Orchestrator]:
    manager = Manager()
    await manager.create(ServiceMode())
    orchestrator = Orchestrator(manager.store, manager.clock, random.Random(1))
    await manager.store.batch(orchestrator.decide(manager.store.view(), "web").writes())
    return manager, orchestrator


@pytest.mark.parametrize(("stopped", "queued"), [(False, []), (True, ["web"])])
async def test_only_another_change_beside_them_is_decided_about(stopped: bool, queued: list[str]) -> None:
    manager, orchestrator = await with_one_task()
    orchestrator.note(await changed(manager, endpoint=Endpoint(), stopped=stopped))
    assert list(orchestrator._pending) == queued


async def test_an_update_whose_start_they_overtook_is_decided_again() -> None:
    manager, orchestrator = await with_one_task()
    spec = manager.store.view().get(Service, "web").spec
    await changed(manager, spec=replace(spec, task_template=replace(spec.task_template, force_update=1)))
    plan = orchestrator.decide(manager.store.view(), "web")
    event = await changed(manager, endpoint=Endpoint())
    await manager.store.batch(plan.writes())
    assert not manager.store.view().get(Service, "web").updating
    orchestrator.note(event)
    assert list(orchestrator._pending) == ["web"]
