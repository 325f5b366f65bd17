"""The playbooks change a cluster that they have made. In test_ansible.py, they make one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.autolock import locked_on_disk
from tests.support.cluster import eventually
from tests.support.playbooks import Controller, three_engines

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.story("controller"),
    pytest.mark.timeout(600),
]


@pytest.fixture(scope="module")
def controller(archive: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Controller]:
    """A cluster of three hosts; the tests with it are steps of a story."""
    with three_engines(archive, tmp_path_factory.mktemp("ansible")) as controller:
        controller.recap("site.yml", "--tags", "cluster")
        yield controller


def test_a_manager_leaves_and_comes_back_by_another(controller: Controller) -> None:
    cluster = controller.cluster
    assert "host2" in cluster.spread(cluster.run("steady", replicas=3))
    changes = controller.recap("leave.yml", "-e", "shoal_leaving=host2")
    assert changes == {"host1": 0, "host2": 4, "host3": 0}
    assert controller.roles() == {"host1": "manager", "host3": "worker"}
    assert set(cluster.spread(cluster.running("steady", 3))) == {"host1", "host3"}
    assert controller.recap("site.yml", "--tags", "cluster", "--limit", "host1,host2")["host2"] == 1
    assert controller.roles() == {"host1": "manager", "host2": "manager", "host3": "worker"}


def test_a_locked_manager_is_unlocked_or_stops_the_run(controller: Controller) -> None:
    cluster = controller.cluster
    cluster.docker("swarm", "update", "--autolock=true")
    key = cluster.docker("swarm", "unlock-key", "--quiet")
    eventually("host2 is locked on disk", lambda: locked_on_disk(cluster, "host2"))
    cluster.playground.restart_daemon("host2")
    stopped = controller.play("site.yml", "--tags", "cluster")
    assert stopped.returncode != 0
    assert "needs to be unlocked" in stopped.stdout
    unlocked = controller.play("site.yml", "--tags", "cluster", "-e", f"shoal_unlock_key={key}")
    assert unlocked.returncode == 0, unlocked.stdout[-6000:]
    assert key not in unlocked.stdout
    cluster.docker("swarm", "update", "--autolock=false")


def test_the_last_managers_do_not_leave(controller: Controller) -> None:
    done = controller.play("leave.yml", "-e", "shoal_leaving=managers")
    assert done.returncode == 2
    assert "No manager of this inventory would stay" in done.stdout
    assert len(controller.roles()) == 3
