"""shoald answers to docker.service where Docker is absent, and never in Docker's place."""

import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.errors import Conflict
from shoal.daemon.settings.config import DaemonConfig
from shoal.tools.install import docker_service, service

ROLE = Path(__file__).parents[3] / "ansible/roles/shoal"


def program(folder: Path, name: str, script: str) -> None:
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)


@pytest.mark.parametrize(("dockerd", "made"), [(False, {"late/docker.service": service.UNIT}), (True, {})])
def test_the_name_goes_where_systemd_looks_last(tmp_path: Path, dockerd: bool, made: dict[str, Path]) -> None:
    generator, outputs = (
        tmp_path / "generators/shoal",
        [tmp_path / "out" / n for n in ("normal", "early", "late")],
    )
    for folder in outputs:
        folder.mkdir(parents=True)
    (tmp_path / "ln").symlink_to(shutil.which("ln") or "ln")
    if dockerd:
        program(tmp_path, "dockerd", "exit 1")
    docker_service.write(generator)
    subprocess.run([generator, *outputs], env={"PATH": str(tmp_path)}, check=True)
    links = [link for folder in outputs for link in folder.iterdir()]
    assert {f"{link.parent.name}/{link.name}": link.readlink() for link in links} == made
    docker_service.remove(generator)
    assert not generator.exists()


def test_an_upgrade_does_not_take_its_own_name_for_docker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    systemctl = 'case "$*" in *docker.socket) exit 1;; show*) echo {};; esac'
    program(tmp_path, "systemctl", systemctl.format("shoald.service"))
    service.check_docker(DaemonConfig())
    program(tmp_path, "systemctl", systemctl.format("docker.service"))
    with pytest.raises(Conflict, match=r"\(docker.service\)"):
        service.check_docker(DaemonConfig())


def test_only_an_engine_on_docker_s_socket_takes_the_name() -> None:
    assert service.has_dockers_socket(DaemonConfig())
    assert not service.has_dockers_socket(DaemonConfig(hosts=("unix:///run/shoal.sock",)))


def test_ansible_writes_the_same_generator(tmp_path: Path) -> None:
    docker_service.write(tmp_path / "generator")
    assert (ROLE / "files/docker-service.sh").read_text() == (tmp_path / "generator").read_text()
    assert f"dest: {docker_service.GENERATOR}\n" in (ROLE / "tasks/service.yml").read_text()
