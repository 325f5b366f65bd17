"""What Shoal decides for each service of the four real applications in tests/apps/real."""

import re

import pytest

from cluster.objects import Service
from cluster.values.stack_label import OVERLAPS
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.project import check_out
from tests.unit.deployments.command_line import Shell

# The update order, tasks at a time, and whether: a successor overlaps, dependents make the image's ports
# count, and a first task is awaited while it sets up its data.
DECISIONS = {
    "django": {
        "nginx": ("start-first", 3, False, False, False),
        "web": ("stop-first", 1, False, True, True),
        "worker": ("stop-first", 1, True, False, False),
        "db": ("stop-first", 1, False, True, True),
        "redis": ("stop-first", 1, False, True, True),
    },
    "wordpress": {
        "wordpress": ("stop-first", 1, False, False, True),
        "db": ("stop-first", 1, False, True, True),
    },
    "rabbitmq": {
        "producer": ("start-first", 3, False, False, False),
        "consumer": ("stop-first", 1, False, False, False),
        "rabbitmq": ("stop-first", 1, False, True, True),
    },
    "sqlite": {"app": ("stop-first", 1, False, False, True)},
}


@pytest.mark.parametrize("application", APPLICATIONS)
async def test_the_decisions_stay_as_they_are(live, application, tmp_path, monkeypatch, capsys):
    folder = tmp_path / "shop"
    check_out(APPLICATIONS[application], folder, "shop.example.org")
    file = folder / "compose.yml"
    # These nodes build nothing, and their programs listen on port 80.
    file.write_text(re.sub(r"port: \d+", "port: 80", file.read_text().replace("build: .", "image: app:1")))
    monkeypatch.chdir(folder)
    await Shell(live, monkeypatch, capsys).deploy()
    decisions = {}
    for service in live.view.all(Service):
        config, (task,) = service.spec.update_config, live.view.tasks_of_service(service.id)
        decisions[service.spec.name.removeprefix("shop_")] = (
            config.order or "stop-first",
            config.parallelism,
            OVERLAPS in service.spec.labels,
            task.expectation.is_called,
            task.expectation.sets_up_data,
        )
    assert decisions == DECISIONS[application]
