"""The module paths and public names of earlier releases can still be imported."""

import os
import subprocess
import sys
import warnings
from importlib import import_module
from pathlib import Path

import pytest

from cluster import children, released
from shoal.tools.install.collisions import PACKAGES

HOME = Path(released.__file__).parents[2]
LINES = released.lines()


def python(*arguments: str, path: str = str(HOME)) -> subprocess.CompletedProcess[str]:
    """Run a fresh interpreter, in which no old path has been imported yet."""
    environment = {**os.environ, "PYTHONPATH": path}
    return subprocess.run([sys.executable, "-P", *arguments], env=environment, capture_output=True, text=True)


def run(script: str) -> str:
    """Run a script that has to succeed, and return its warnings."""
    done = python("-W", "always::DeprecationWarning", "-c", script)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_no_old_path_is_used_for_another_module() -> None:
    olds = [old.rpartition(".") for old, _, _ in LINES if ":" not in old]
    places = [f"{released._current(package)}.{last}" for package, _, last in olds]
    targets = [released._current("".join(old)) for old in olds]
    assert [old for old in olds if released._file("".join(old))] == []
    assert [at for at, new in zip(places, targets, strict=True) if at != new and released._file(at)] == []


def test_todays_modules_load_without_a_warning_and_once() -> None:
    script = f"""
import collections, importlib, pkgutil, sys, warnings
from tests.unit.released.record import recorded
executed = collections.Counter()
sys.addaudithook(lambda event, args: event == "exec" and executed.update([args[0].co_filename]))
for package in {PACKAGES}:
    for module in pkgutil.walk_packages(importlib.import_module(package).__path__, package + "."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
warnings.simplefilter("ignore")
for old in recorded():
    importlib.import_module(old)
twice = [file for file, count in executed.items() if count > 1 and file.startswith("{HOME}/")]
assert not twice, twice
"""
    assert " is now " not in run(script)


@pytest.mark.parametrize(
    "statements",
    [
        "import manager.following.keeper as old",
        "import manager.following.keeper; old = manager.following.keeper",
        "from manager.following import keeper as old",
        "import manager; old = manager.following.keeper",
    ],
)
def test_an_old_path_gives_the_very_module_and_warns(statements: str) -> None:
    new = "manager.replicated_volumes.controller"
    said = run(f"{statements}\nimport {new} as new\nassert old is new and new.__spec__.name == '{new}'")
    assert f"keeper is now {new}\n" in said
    assert all(line.startswith("<string>:1: DeprecationWarning") for line in said.splitlines())


def test_an_old_name_gives_the_very_object_and_warns_at_the_caller() -> None:
    from cluster import defaults
    from cluster.spec.stored_form import with_defaults

    with pytest.warns(
        DeprecationWarning, match=r"is now cluster\.spec\.stored_form\.with_defaults"
    ) as caught:
        assert defaults.with_defaults is with_defaults
    assert [each.filename for each in caught] == [__file__]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_patch_through_old_names_reaches_todays_code(monkeypatch: pytest.MonkeyPatch) -> None:
    from netplane.names.dns import cache

    before = cache.MAX_ANSWERS
    monkeypatch.setattr("netplane.dns.cache.MOST", 7)
    assert cache.MAX_ANSWERS == 7
    monkeypatch.undo()
    assert before == cache.MAX_ANSWERS
    assert "MOST" not in vars(cache)


def test_a_constant_that_is_gone_keeps_its_value() -> None:
    with pytest.warns(DeprecationWarning, match="API_VERSION is no longer used"):
        from shoal.client.engine.requests import API_VERSION
    assert API_VERSION == (1, 50)


def test_what_never_existed_fails_as_usual() -> None:
    with warnings.catch_warnings(action="ignore"):
        for module in ("cluster.nothing", "netplane.dns.nothing", "netplane.doctor.nothing"):
            with pytest.raises(ModuleNotFoundError, match=module):
                import_module(module)
    assert not hasattr(released, "nothing")


@pytest.mark.parametrize(
    "start", [("-m", "netplane.proxy_protocol"), children.python("netplane.proxy_protocol")[1:]]
)
def test_an_old_path_runs_as_a_program(start: tuple[str, ...]) -> None:
    """Without its argument the relay fails at once, in today's file."""
    assert f'"{HOME}/netplane/relays/proxy_protocol.py", line' in python(*start).stderr


def test_another_projects_cluster_is_named_and_not_imported(tmp_path: Path) -> None:
    (tmp_path / "cluster.py").write_text("raise SystemExit('imported')")
    done = python("-c", "from shoal.start import shoal; shoal()", path=f"{tmp_path}:{HOME}")
    assert "stands before Shoal's own package cluster" in done.stderr


def test_modules_are_found_after_confinement_has_changed_their_paths(tmp_path: Path) -> None:
    """A confined manager can't pass the folders above its code, and imports through other paths."""
    (before := tmp_path / "before").symlink_to(HOME)
    script = f"""
import os
from manager.confinement import _import_from
os.unlink("{before}")
_import_from({{"{before}": "{HOME}"}})
from manager.backup.file import SecretKind
from manager.rights import check_changes
"""
    done = python("-c", script, path=str(before))
    assert done.returncode == 0, done.stderr
