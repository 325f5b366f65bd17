"""Environments that Shoal shares with other projects' packages of the same names."""

import subprocess
import sys
from pathlib import Path

import pytest

from shoal.tools.install import collisions


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A site-packages with Shoal in it."""
    site = tmp_path / "site-packages"
    for name in collisions.PACKAGES:
        package(site / name)
    record(site, "shoal-0.1.0", "cluster/__init__.py", "shoal/__init__.py")
    record(site, "aiohttp-3.14.0", "aiohttp/__init__.py", "aiohttp/worker.py")
    return site


def package(folder: Path) -> None:
    folder.mkdir(parents=True)
    (folder / "__init__.py").touch()


def record(site: Path, project: str, *files: str) -> None:
    folder = site / f"{project}.dist-info"
    folder.mkdir(parents=True)
    (folder / "RECORD").write_text("".join(f"{name},sha256=x,1\n" for name in files))


def test_an_environment_of_its_own_is_fine(home: Path) -> None:
    assert collisions.collision(home, [str(home)]) == ""


def test_a_package_before_ours_is_named(home: Path, tmp_path: Path) -> None:
    package(tmp_path / "mine" / "worker")
    search = [str(tmp_path / "mine"), str(home)]
    told = collisions.collision(home, search)
    assert f"{tmp_path}/mine/worker, stands before Shoal's own package worker" in told
    assert "virtual environment" in told
    told = collisions.collision(home, search, python_path=f":{tmp_path}/mine")
    assert told.endswith(f"take {tmp_path}/mine out of PYTHONPATH")


def test_a_module_before_ours_is_named(home: Path, tmp_path: Path) -> None:
    (tmp_path / "manager.py").touch()
    assert f"{tmp_path}/manager.py, stands before" in collisions.collision(home, [str(tmp_path), str(home)])


def test_a_project_that_was_installed_into_our_folders_is_named(home: Path) -> None:
    record(home, "python_cluster-1.4.1", "cluster/__init__.py", "cluster/method.py")
    told = collisions.collision(home, [str(home)])
    assert "python_cluster-1.4.1 has a package cluster, too" in told
    assert str(home / "cluster") in told


def test_a_package_that_ours_hides_is_named(home: Path, tmp_path: Path) -> None:
    package(tmp_path / "system" / "cluster")
    told = collisions.collision(home, [str(home), str(tmp_path / "system")])
    assert f"hides another project's, {tmp_path}/system/cluster" in told


def test_a_package_that_another_project_took_away_is_named(home: Path) -> None:
    (home / "cluster" / "__init__.py").unlink()
    assert "Shoal's own package cluster is missing" in collisions.collision(home, [str(home)])


def test_a_clone_is_fine_beside_folders_of_such_names(tmp_path: Path) -> None:
    home = Path(collisions.__file__).parents[3]
    (tmp_path / "worker").mkdir()  # no package: without __init__.py, ours is found
    assert collisions.collision(home, [str(tmp_path)]) == ""


def run_client_beside(folder: Path, files: list[str], *flags: str) -> "subprocess.CompletedProcess[str]":
    """Run a script that loads all of the client, beside files that must not run."""
    for name in files:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text("print('a neighbour ran')")
    (folder / "script.py").write_text(
        "import importlib, pkgutil, shoal.client\n"
        "for each in pkgutil.walk_packages(shoal.client.__path__, 'shoal.client.'):\n"
        "    importlib.import_module(each.name)\n"
        "print(shoal.client.Client.__name__)"
    )
    command = [sys.executable, *flags, str(folder / "script.py")]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("file", "named"), [("cluster.py", "cluster.py"), ("cluster/__init__.py", "cluster")]
)
def test_the_client_names_a_scripts_own_cluster_and_does_not_run_it(tmp_path: Path, file, named) -> None:
    refused = run_client_beside(tmp_path, [file])
    assert refused.stdout == ""
    assert f"ImportError: {tmp_path / named} hides Shoal's own package" in refused.stderr
    assert "python -P" in refused.stderr
    assert run_client_beside(tmp_path, [file], "-P").stdout == "Client\n"


def test_the_client_works_beside_files_with_the_names_of_the_other_packages(tmp_path: Path) -> None:
    done = run_client_beside(tmp_path, ["worker.py", "manager.py", "netplane.py"])
    assert done.stdout == "Client\n", done.stderr


@pytest.mark.parametrize("name", ["worker", "cluster"])
def test_an_applications_folder_without_init_stays_importable(tmp_path: Path, name: str) -> None:
    (tmp_path / name).mkdir()
    (tmp_path / name / "mails.py").write_text("print('mails')")
    (tmp_path / name / "api.py").touch()
    home = str(Path(collisions.__file__).parents[3])
    script = f"import sys; sys.path.append({home!r}); import {name}.mails; from shoal.client import Client"
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert done.stdout == "mails\n"
    assert f"hides your {name}.api: " in done.stderr
