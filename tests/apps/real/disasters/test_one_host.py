"""The disasters of a single host, one after the other, with one backup. CI runs Django's."""

import pytest

from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.disasters import procedures
from tests.apps.real.disasters.scene import scene_with_a_past

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1500)]


def survive_each_disaster(name: str) -> None:
    with scene_with_a_past(APPLICATIONS[name], hosts=1, managers=1, drain=("host1", "host1")) as scene:
        former_id = scene.cluster.nodes()["host1"]["ID"]
        scene.destroy_manager_state()
        procedures.all_managers_are_gone(scene, former_id)
        procedures.bring_the_application_up_to_date(scene)

        scene.swap_in_snapshot()
        procedures.a_disk_is_gone(scene, for_good=False)
        scene.verify()

        scene.swap_disk()
        procedures.a_disk_is_gone(scene, for_good=True)
        scene.verify()  # the restore alone must do, with the migration that followed the backup

        scene.destroy("host1")
        procedures.all_machines_are_gone(scene)
        procedures.bring_the_application_up_to_date(scene)


def test_django_survives_the_loss_of_its_manager_its_disk_and_its_host() -> None:
    survive_each_disaster("django")


@pytest.mark.parametrize("name", [name for name in APPLICATIONS if name != "django"])
def test_a_further_application_survives_them(name: str) -> None:
    survive_each_disaster(name)
