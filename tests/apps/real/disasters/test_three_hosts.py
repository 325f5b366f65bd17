"""Each disaster on a cluster of its own, where a drain has moved all data since the backup."""

import pytest

from tests.apps.real.application import Application
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.disasters import procedures
from tests.apps.real.disasters.scene import scene_with_a_past

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1500)]


@pytest.fixture(params=APPLICATIONS)
def application(request: pytest.FixtureRequest) -> Application:
    return APPLICATIONS[request.param]


def test_a_lost_host_is_replaced_from_the_copies_that_the_drain_left(application: Application) -> None:
    with scene_with_a_past(application, hosts=3, managers=3, drain=("host2", "host3")) as scene:
        scene.destroy("host3")
        procedures.a_host_is_gone(scene, "host3", volumes_to="host2")
        procedures.bring_the_application_up_to_date(scene)


def test_a_lost_disk_comes_back_or_is_replaced(application: Application) -> None:
    with scene_with_a_past(application, hosts=3, managers=1, drain=("host2", "host3")) as scene:
        scene.swap_disk()
        procedures.a_disk_is_gone(scene, for_good=False)
        scene.verify()

        scene.swap_disk()
        procedures.a_disk_is_gone(scene, for_good=True)
        procedures.bring_the_application_up_to_date(scene, older_database=True)


def test_a_quorum_is_lost_with_every_copy_but_the_backup(application: Application) -> None:
    with scene_with_a_past(application, hosts=3, managers=3, drain=("host2", "host3")) as scene:
        scene.destroy("host2", "host3")
        procedures.lost_quorum(scene, "host3", "host2")
        procedures.bring_the_application_up_to_date(scene)


@pytest.mark.parametrize(
    ("home", "rejoining"),
    [("host3", ()), ("host3", ("host3",)), ("host1", ())],
    ids=["on a worker", "on a worker that rejoins", "on the manager"],
)
def test_the_only_manager_is_lost(application: Application, home: str, rejoining: tuple[str, ...]) -> None:
    """The backup remembers the data on host2, but it is on `home`."""
    with scene_with_a_past(application, hosts=3, managers=1, drain=("host2", home)) as scene:
        former_id = scene.cluster.nodes()["host1"]["ID"]
        scene.destroy("host1")
        scene.install_machines("host1")
        procedures.all_managers_are_gone(scene, former_id, rejoining=rejoining)
        procedures.bring_the_application_up_to_date(scene)


def test_all_machines_are_lost(application: Application) -> None:
    with scene_with_a_past(application, hosts=3, managers=1, drain=("host2", "host3")) as scene:
        scene.destroy(*scene.cluster.hosts)
        procedures.all_machines_are_gone(scene)
        procedures.bring_the_application_up_to_date(scene)
