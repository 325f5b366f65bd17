"""The cluster keeps the images of a service's latest revisions, and refuses a rollback to older ones."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.extensions.keep_images import LABEL
from cluster.objects import AuditRecord, ClusterImage, Service
from cluster.protocol import codec
from cluster.values.cluster_images import reference_of
from manager.history.rollback import Subject, rollback_plan
from manager.images.controller import ClusterImages
from manager.images.needs import unneeded
from tests.unit.cluster_images.scene import image, scene, spec
from tests.unit.orchestrator.manager import Manager

BUILDS = [reference_of("shop", "web", f"sha256:{number:064x}") for number in range(30)]


def deployed(builds, labels=None):
    """Return a world whose service has had these builds, all within the last second."""
    world = scene()
    for reference in dict.fromkeys(builds):
        world.put(image("ab", reference))
    for at, reference in enumerate(builds[:-1]):
        world.put(AuditRecord(id=f"r{at}", object_kind=Service.kind, before=codec.encode(spec(reference))))
    world.service(spec(builds[-1], labels=labels))
    return world


def going(world):
    return [each.id for each in unneeded(world.view, world.now)]


@pytest.mark.parametrize(("given", "kept"), [(None, 10), ("2", 2), ("25", 25), ("1000", 30), ("0", 10)])
def test_only_the_latest_builds_stay_however_fast_they_come(given, kept):
    assert going(deployed(BUILDS, given and {LABEL: given})) == BUILDS[:-kept]


def test_revisions_with_the_same_image_count_once():
    assert going(deployed(BUILDS[:11] + [BUILDS[10]] * 20)) == BUILDS[:1]


def test_an_old_build_stays_if_it_is_handed_in_again_or_another_service_has_it():
    world = deployed(BUILDS[:13])
    world.put(replace(world.view.get(ClusterImage, BUILDS[0]), published_at=world.now + 1))
    world.service(replace(spec(BUILDS[1]), name="other"))
    assert going(world) == BUILDS[2:3]


def test_a_rollback_to_a_deleted_image_is_refused_with_the_cause():
    world, web = deployed(BUILDS[:1]), [Subject(Service.kind, "web")]
    then = world.view
    world.service(spec("nginx"))
    assert rollback_plan(world.view, then, web).proposal.services
    world.remove(world.view.get(ClusterImage, BUILDS[0]))
    with pytest.raises(
        FailedPrecondition, match=f"web cannot be rolled back: its image .* was deleted.*{LABEL}"
    ):
        rollback_plan(world.view, then, web)


async def test_a_new_image_starts_a_collection_at_once():
    manager = Manager()
    store, controller = manager.store, ClusterImages(manager.store, manager.clock, lambda *_: True)
    for at, reference in enumerate(BUILDS):
        record = AuditRecord(id=f"r{at}", object_kind=Service.kind, before=codec.encode(spec(reference)))
        built = replace(image("", reference), published_at=manager.clock.now() - 1)
        await store.update(lambda tx, both=(built, record): [tx.create(each) for each in both])
        await controller.reconcile()
    assert [each.id for each in store.view().all(ClusterImage)] == BUILDS[-10:]
