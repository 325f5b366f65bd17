"""Shoal's own processes run Shoal's own code, whatever lies in the folder that they are started in."""

import ast
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cluster import children

ROOT = Path(__file__).parents[3]
PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")


@pytest.fixture
def strangers(tmp_path: Path) -> Path:
    """A folder with modules of our names and the standard library's, which leave a mark when they run."""
    for name in (*PACKAGES[:-1], "logging", "aiohttp"):
        (tmp_path / f"{name}.py").write_text(f"open({str(tmp_path / 'mark')!r}, 'a').write(__name__)\n")
    return tmp_path


def run(command: tuple[str, ...], folder: Path, **environment: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize("module", ["manager", "shoal.cli.main", "shoal.daemon.main"])
def test_modules_of_the_working_directory_and_of_pythonpath_are_not_imported(
    strangers: Path, module: str
) -> None:
    done = run(children.python(module, "--help"), strangers, PYTHONPATH=str(strangers))
    assert done.returncode == 0, done.stderr
    assert "usage" in done.stdout.lower()
    assert not (strangers / "mark").exists()


def test_python_m_shoal_is_the_shoal_command(strangers: Path) -> None:
    done = run((sys.executable, "-m", "shoal", "--help"), strangers)
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith("Usage: shoal [OPTIONS] COMMAND")
    assert not (strangers / "mark").exists()


def test_code_that_is_not_installed_runs_its_own(tmp_path: Path) -> None:
    """A source tree, or a copy beside another that is installed: both processes are of one version."""
    shutil.copytree(ROOT / "cluster", tmp_path / "cluster")
    (tmp_path / "part.py").write_text("import sys, cluster\nprint(cluster.__file__, *sys.argv[1:])\n")
    script = tmp_path / "cluster" / "children.py"
    done = run((sys.executable, "-I", str(script), "-m", "part", "a b", "-m"), Path("/"))
    assert done.stdout == f"{tmp_path}/cluster/__init__.py a b -m\n", done.stderr


def unguarded(source: str) -> list[int]:
    """The lines that start Python without isolated mode."""
    if "sys.executable" not in source and "python" not in source:
        return []
    found = []
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.List | ast.Tuple) or not node.elts:
            continue
        words = [ast.unparse(word) for word in node.elts]
        if words[0] in ("sys.executable", "str(sys.executable)") or words[0].startswith("'python"):
            found += [node.lineno] if words[1:2] != ["'-I'"] else []
    return found


def test_no_process_of_ours_is_started_otherwise() -> None:
    assert unguarded('x = [sys.executable, "-m", "manager"]') == [1]
    assert unguarded('x = ("python3", "-c", "pass")') == [1]
    assert unguarded('x = [sys.executable, "-I", "-c", "pass"]') == []
    files = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    assert len(files) > 100
    lines = {str(path.relative_to(ROOT)): unguarded(path.read_text()) for path in files}
    assert {path: found for path, found in lines.items() if found} == {}
