"""A few tasks get the new version first; the others follow, or none does."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.engine_json import service_json
from cluster.errors import InvalidArgument
from cluster.extensions.canary import Release, only_steers, release
from cluster.seams import SECOND
from cluster.spec import ReplicatedJobMode, ServiceMode
from cluster.states import TaskState, UpdateState
from cluster.validation.combinations import check_extensions
from manager.admission.revisions import respecified
from tests.unit.orchestrator.canaries import labelled, of, service, updated, write


def test_the_others_wait_until_somebody_raises_the_share() -> None:
    world = updated(canary="15%")
    assert (len(of(world, "v2")), len(of(world, "v1"))) == (2, 8)
    world.advance(3600)
    assert len(of(world, "v2")) == 2
    assert world.notes["release"] == (
        "2 of 10 tasks have the new revision: run `shoal canary promote web` to update the rest, "
        "or `shoal canary abort web` to roll back"
    )
    before = service(world)
    world.put(respecified(world.view, before, labelled("v2", canary="5"), world.now))
    world.advance(5)
    assert len(of(world, "v2")) == 5
    assert service(world).previous_spec == before.previous_spec, "back is to v1"
    world.put(respecified(world.view, service(world), labelled("v2", canary="100%"), world.now))
    world.advance(5)
    assert len(of(world, "v2")) == 10
    assert service(world).update_status.state is UpdateState.COMPLETED


def test_a_smaller_share_keeps_the_canary_that_runs() -> None:
    world = updated(canary="1")
    world.report(of(world, "v2")[0], TaskState.FAILED)
    world.advance(10)
    (canary,) = of(world, "v2")
    write(world, labelled("v2", canary="2"))
    world.settle()  # the second canary has yet to start, beside an old task that has run for longer
    write(world, labelled("v2", canary="1"))
    world.settle()
    world.advance(5)
    assert of(world, "v2") == [canary]


def test_the_others_follow_when_the_first_have_run_long_enough() -> None:
    world = updated(canary="1", after="1m")
    assert len(of(world, "v2")) == 1
    world.advance(30)
    (first,) = of(world, "v2")
    world.report(first, TaskState.FAILED)  # after the monitoring period: its successor begins anew
    world.advance(45)
    assert len(of(world, "v2")) == 1
    world.advance(60)
    assert len(of(world, "v2")) == 10


def test_an_update_that_is_not_done_in_time_is_rolled_back() -> None:
    world = updated(canary="1", deadline="10m")
    world.advance(500)
    assert len(of(world, "v2")) == 1
    world.advance(200)
    assert len(of(world, "v1")) == 10
    assert service(world).update_status.message == "rollback completed"
    cause = service_json(service(world), lambda id: None)["UpdateStatus"]["Cause"]
    assert cause == "update rolled back as it was not done by its deadline"


def test_a_canary_that_fails_takes_the_update_back() -> None:
    world = updated(canary="1", after="1m")
    (first,) = of(world, "v2")
    world.now = first.running_at + SECOND // 2
    world.report(first, TaskState.FAILED)
    world.advance(10)
    assert len(of(world, "v1")) == 10


@given(st.integers(1, 30), st.integers(0, 100))
def test_a_share_is_never_none_and_never_more_than_all(slots: int, percent: int) -> None:
    found = Release(f"{percent}%").canaries(slots)
    assert percent * slots / 100 <= found <= min(slots, percent * slots / 100 + 1)


def test_the_labels_are_checked() -> None:
    check_extensions(labelled("v1", canary=" 10 %", after="1m30s", deadline="1h"))
    for said, why in (
        ({"canary": "few"}, "canary: write a number of tasks, or a share as 80%, not 'few'"),
        ({"canary": "101%"}, "or a share"),
        ({"canary": "1", "after": "soon"}, "after: 'soon' is no duration"),
        ({"after": "1m"}, "goes with shoal.release.canary"),
        ({"share": "1"}, "label shoal.release.share is unknown"),
    ):
        with pytest.raises(InvalidArgument, match=why):
            check_extensions(labelled("v1", **said))
    job = replace(labelled("v1", canary="1"), mode=ServiceMode(replicated_job=ReplicatedJobMode()))
    with pytest.raises(InvalidArgument, match="goes with replicated and global services only"):
        check_extensions(job)
    assert release(None) == Release()
    assert only_steers(labelled("v1"), labelled("v1", canary="1"))
    assert not only_steers(labelled("v1"), labelled("v2", canary="1"))


def test_an_update_whose_requests_fail_is_rolled_back() -> None:
    world = updated(canary="1")
    found = service(world)
    assert found.update_status is not None
    failing = replace(found.update_status, failing="9% of its HTTP requests fail")
    world.put(replace(found, update_status=failing))
    world.tick()
    assert service(world).update_status.message == "update rolled back as 9% of its HTTP requests fail"
    world.advance(30)
    assert len(of(world, "v1")) == 10


def test_the_others_wait_until_the_first_have_had_enough_requests_to_be_judged() -> None:
    world = updated(canary="1")
    new = labelled("v2", canary="1", after="1m", errors="5%")
    routed = {**new.labels, "shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    world.put(respecified(world.view, service(world), replace(new, labels=routed), world.now))
    world.advance(600)
    assert len(of(world, "v2")) == 1
    assert "the rest are updated once the canary has received enough HTTP requests" in world.notes["release"]
    found = service(world)
    world.put(replace(found, update_status=replace(found.update_status, judged=True)))
    world.advance(60)
    assert len(of(world, "v2")) == 10
