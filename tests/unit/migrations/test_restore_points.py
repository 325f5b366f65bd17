"""A deployment that a leader of 0.3.0 began without its backup takes none afterwards."""

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Deployment, DeploymentStep
from cluster.objects.deployment import RestorePoint, Stage, StepAction
from cluster.objects.formats import Format
from manager.migrations.chain import migrated
from tests.fakes.world import World


@pytest.mark.parametrize(
    ("begun", "stored", "stays"),
    [(Stage.PULL, False, True), (Stage.UPDATE, True, True), (Stage.UPDATE, False, False)],
)
def test_only_a_missed_restore_point_goes(begun: Stage, stored: bool, stays: bool) -> None:
    world, point = World(), RestorePoint(volumes=("data",), stored=stored)
    world.put(Cluster(id="c", format=Format.FOURTH))
    world.put(Deployment(id="d", stack="shop", number=1, restore_point=point))
    step = DeploymentStep(id="s", name="shop_db", action=StepAction.UPDATE, stage=begun, since=1)
    world.put(replace(step, deployment_id="d"))
    assert migrated(world.view).get(Deployment, "d").restore_point == (point if stays else None)
