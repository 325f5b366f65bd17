"""The tests of aborts and undos share a stack whose volumes are strings."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.api.restore import UndoRequest
from cluster.errors import Unavailable
from cluster.objects import Node
from cluster.objects.restore import Earlier, RestoreStep, StepKind
from cluster.volumes.set_aside import copy_name
from manager.restores.planning.drill_copies import propose_discards
from manager.restores.planning.proposal import Proposal
from shoal.backup.restoring import going_back, parts, restorer, reversal
from shoal.backup.restoring.restorer import Restorer
from shoal.backup.restoring.run import Replaced, Run
from tests.unit.deployments.live import Live, service
from tests.unit.deployments.stack_data import restore as restore_specs
from tests.unit.restores.runner import DATA, Runner, change, record
from worker.replicated_volumes.copying.link import Done

EVERYONE = ("shop_db", "shop_old", "shop_web")
VOLUMES = tuple(replace(DATA, name=name, services=EVERYONE) for name in ("data", "more"))
STACK = RestoreStep(kind=StepKind.STACK, name="shop", backup="b1", services=EVERYONE)
LAST = RestoreStep(kind=StepKind.LOGIN, name="fails", backup="b1", services=("shop_web",))


class Cluster(Runner):
    """`disk` has the volumes of host1. `seen` has each image that ran, with the data that it found."""

    def __init__(self, live: Live) -> None:
        super().__init__(live)
        self.disk = {"data": "new", "more": "new"}
        self.seen: set[tuple[str, str]] = set()
        self.saved = live.view
        self.failing = ""

    async def call(self, method, path, body=None, timeout=None):
        answer = await super().call(method, path, body)
        self.seen |= {(image, self.disk.get("data")) for image in self.live.images().get("db", ())}
        return answer

    async def take(self, step, node):
        if step.kind is StepKind.STACK:
            await restore_specs(self.live, self.saved)
        elif step.kind is StepKind.DISCARD:
            del self.disk[copy_name(step.name, step.copy.stamp)]
        elif step.kind is StepKind.VOLUME:
            self.disk.setdefault(copy_name(step.name, step.stamp), self.disk[step.name])
            self.disk[step.name] = "old"
            await self.report()
        if step.name == self.failing:
            raise Unavailable("the connection was lost")
        return Replaced(node["ID"], Earlier.FILES) if step.kind is StepKind.VOLUME else ""

    async def put_back(self, swarm, target, copy):
        if (source := copy_name(target.name, copy.stamp)) not in self.disk:
            return Done(unchanged=True)
        self.disk[aside := copy_name(target.name, target.stamp)] = self.disk[target.name]
        self.disk[target.name] = self.disk.pop(source)
        await self.report()
        return Done(aside)

    async def report(self) -> None:
        node = self.live.view.get(Node, "host1")
        has = replace(node.description, local_volumes=dict.fromkeys(self.disk, 1))
        await change(self.live, replace(node, description=has))

    async def restore(self, *steps: RestoreStep, failing: str = "", **more) -> Run:
        self.failing = failing
        await self.live.run(2)
        more = {"subject": "stack shop", "run": f"r{self.live.view.index}"} | more
        return await self.run(record(*steps, **more))

    async def drill(self, *steps: RestoreStep, failing: str = "") -> None:
        proposal = Proposal(record(*steps, subject="stack shop"))
        propose_discards(proposal, self.live.view)
        planned = proposal.restore
        await self.restore(*planned.steps, failing=failing, source="production", is_drill=planned.is_drill)
        await self.report()

    def copies_of(self, volume: str) -> list[str]:
        return [text for name, text in sorted(self.disk.items()) if name.startswith(f"{volume}-")]

    @property
    def restorer(self) -> Restorer:
        return Restorer(SimpleNamespace(proxy=self, membership=lambda: None), lambda _: None)

    @property
    def volumes(self) -> tuple[str, str]:
        return self.disk["data"], self.disk["more"]


@pytest.fixture
async def shop(live: Live, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The backup has db v1 and the service old. Since then, db has got v2, and web has taken old's place."""
    await live.deploy(service("db"), service("old"))
    cluster = Cluster(live)
    await live.deploy(service("db", "v2"), service("web", "v2"), Prune=True)
    monkeypatch.setattr(going_back, "put_back", cluster.put_back)
    monkeypatch.setattr("shoal.backup.restoring.stack._POLL_SECONDS", 0)
    monkeypatch.setattr(parts, "VOLUMES_INTERVAL_SECONDS", -0.5)
    monkeypatch.setattr(restorer, "claimed_data", AsyncMock(return_value=()))
    return cluster


TODAY = {"db": {"v2"}, "web": {"v2"}}


async def finished(shop: Cluster, *steps: RestoreStep, **more: str) -> UndoRequest:
    """Restore, and return the request of the undo that the restore advises."""
    run = await shop.restore(*steps, **more)
    await run.result()
    return UndoRequest(
        restore=reversal.with_reversal_fields({"Restored": True}, run.restore)["Undo"].split()[-1]
    )
