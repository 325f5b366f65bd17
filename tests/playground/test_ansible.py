"""The playbooks, run from outside the cluster over ssh. Playground hosts share one file system and have no
systemd, so the part that installs is left out here, but for what is packed.
"""

import json
import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.playbooks import BIN, PLAYBOOKS, ROOT, Controller, three_engines

pytestmark = [pytest.mark.playground, pytest.mark.story("controller"), pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def controller(archive: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Controller]:
    """Three engines in no cluster; the tests with it are steps of a story."""
    with three_engines(archive, tmp_path_factory.mktemp("ansible")) as controller:
        yield controller


@pytest.mark.parametrize("playbook", ["site.yml", "upgrade.yml", "leave.yml"])
def test_a_run_without_hosts_fails_and_says_why(playbook: str, tmp_path: Path) -> None:
    command = [
        BIN / "ansible-playbook",
        "-i",
        "missing.yml",
        PLAYBOOKS / playbook,
        "-e",
        "shoal_leaving=node1",
    ]
    environment = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "ANSIBLE_HOME": str(tmp_path)}
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, env=environment, check=False)
    assert done.returncode == 2
    assert "There is no host to work on" in done.stdout


def test_the_example_names_hosts_of_both_groups(tmp_path: Path) -> None:
    command = [BIN / "ansible-inventory", "-i", PLAYBOOKS / "inventory.example.yml", "--list"]
    environment = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "ANSIBLE_HOME": str(tmp_path)}
    done = subprocess.run(command, capture_output=True, check=True, cwd=tmp_path, env=environment)
    groups = json.loads(done.stdout)
    assert groups["managers"]["hosts"]
    assert groups["workers"]["hosts"]


def test_a_partial_run_founds_no_cluster(controller: Controller) -> None:
    done = controller.play("site.yml", "--tags", "cluster", "--limit", "host2")
    assert done.returncode == 2
    assert "a host of the group managers is left out (host1)" in " ".join(done.stdout.split())


def test_beside_a_public_address_the_run_asks_for_the_network(controller: Controller) -> None:
    def public_address(verb: str) -> None:
        command = ["ip", "address", verb, "192.88.99.1/24", "dev", "eth0"]
        assert controller.cluster.playground.run("host1", command).returncode == 0

    public_address("add")
    done = controller.play("site.yml", "--tags", "cluster")
    public_address("delete")
    assert done.returncode == 2
    assert re.search("multiple addresses.*shoal_advertise_addr", done.stdout)


def test_a_run_makes_hosts_a_cluster(controller: Controller) -> None:
    assert controller.recap("site.yml", "--tags", "cluster", "-vvv") == {"host1": 1, "host2": 1, "host3": 1}
    assert controller.roles() == {"host1": "manager", "host2": "manager", "host3": "worker"}


def test_a_second_run_changes_nothing(controller: Controller) -> None:
    assert controller.recap("site.yml", "--tags", "cluster") == {"host1": 0, "host2": 0, "host3": 0}


def test_what_is_packed_is_all_that_is_installed_and_always_the_same(tmp_path: Path) -> None:
    digests = set()
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
        command = [sys.executable, PLAYBOOKS / "roles/shoal/files/pack.py", ROOT, tmp_path / name]
        packed = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
        digests.add((packed["digest"], Path(packed["path"]).read_bytes()))
    assert len(digests) == 1
    listed = subprocess.run(
        ["tar", "-tzf", packed["path"]], capture_output=True, text=True, check=True
    ).stdout
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = [p.removesuffix("*") for p in project["tool"]["setuptools"]["packages"]["find"]["include"]]
    assert {f"shoal/{package}/__init__.py" for package in packages} <= set(listed.split())
    assert "shoal/pyproject.toml" in listed
    assert "__pycache__" not in listed
