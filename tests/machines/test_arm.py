"""An arm64 worker with Debian's own kernel joins a manager of another processor."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.machines.arm import DEBIAN, INSTALLATION, QEMU, ArmMachine, arm_image
from tests.machines.cluster import Cluster
from tests.machines.debian import CHOSEN
from tests.machines.image import image
from tests.machines.machine import Machine
from tests.machines.workshop import scratch, workshop

pytestmark = [
    pytest.mark.machines,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(CHOSEN != DEBIAN, reason="the arm64 machine runs Debian 13"),
]


class Mixed(Cluster):
    """The worker is emulated."""

    wait_seconds = 600.0

    def _installation(self, machine: Machine) -> tuple[str, str]:
        return (INSTALLATION, "/root") if machine is self.worker else super()._installation(machine)


@pytest.fixture
def mixed(records: Path) -> Iterator[Mixed]:
    """Both machines, without power."""
    assert shutil.which(QEMU), f"this test needs {QEMU}, from the package qemu-system-arm"
    with workshop(), scratch() as disks:
        manager, worker = Machine(1, image(), disks, records), ArmMachine(2, arm_image(), disks, records)
        with Mixed(manager, worker) as cluster:
            yield cluster


def test_its_task_answers_through_each_machine_and_over_each_network(mixed: Mixed) -> None:
    mixed.found()
    mixed.check()
    _, task = mixed.tasks()
    assert mixed.worker.run(f"docker exec {task.container} uname -m") == "aarch64"
    platform = "docker node inspect --format '{{.Description.Platform.Architecture}}'"
    assert mixed.manager.run(f"{platform} {mixed.worker.name}") == "aarch64"
