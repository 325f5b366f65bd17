"""The daemons import their code in the ordinary way, and leave out only a few large optional features."""

import ast
import functools
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from shoal.tools.install.collisions import PACKAGES

ROOT = Path(__file__).parents[3]
START = """
import builtins, json, socket, ssl, sys
def library():
    owners = (builtins, socket, ssl, ssl.SSLContext)
    return {{f"{{each.__name__}}.{{name}}": value for each in owners for name, value in vars(each).items()}}
before = library()
import {modules}
patched = [name for name, value in library().items() if value is not before.get(name)]
print(json.dumps({{"modules": list(sys.modules), "patched": patched}}))
"""
DAEMONS = {"shoald": "shoal.daemon.main, shoal.daemon.daemon", "manager": "manager.main"}
LIBRARIES = ("acme", "apprise", "dns", "google", "grpclib", "h2", "requests", "rich", "yaml")
UNUSED = {
    "shoald": (
        *("manager.explain", "manager.orchestrator", "manager.raft.engine", "manager.scheduler"),
        *("worker.buildkit", "worker.csi.driver", "worker.disk.cleanup", "worker.sync_volumes.volumes"),
        *("shoal.backup.node", "shoal.backup.restic", "shoal.backup.restoring"),
    ),
    "manager": ("click", "netplane", "pyroute2", "sqlite3", "worker"),
}
OPTIONAL_IN_THE_MANAGER = {
    "manager.acme.authority",
    "manager.acme.dns_update",
    "manager.notifications.controller",
}
"""These modules talk to other servers. None of their local imports applies an entry or admits a write."""


@functools.cache
def started(daemon):
    return json.loads(subprocess.check_output([sys.executable, "-c", START.format(modules=DAEMONS[daemon])]))


def local_imports(source):
    """Yield the modules that the functions in some source code import."""
    if not re.search(r"^ +(from \S+ )?import ", source, re.MULTILINE):
        return
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for node in ast.walk(function):
                if isinstance(node, ast.Import):
                    yield from (alias.name for alias in node.names)
                elif isinstance(node, ast.ImportFrom):
                    yield node.module


@pytest.mark.parametrize("daemon", DAEMONS)
def test_a_daemon_starts_without_the_code_of_large_optional_features(daemon):
    assert not {*LIBRARIES, *UNUSED[daemon]} & set(started(daemon)["modules"])


@pytest.mark.parametrize("daemon", DAEMONS)
def test_a_daemons_imports_leave_the_standard_library_alone(daemon):
    assert started(daemon)["patched"] == []


@pytest.mark.parametrize("daemon", DAEMONS)
def test_a_daemon_has_undone_pysyncobjs_patches_before_it_starts_a_thread(daemon):
    """During a later import, other threads could call the patched functions."""
    assert "manager.raft.upstream" in started(daemon)["modules"]


def test_only_the_package_that_undoes_its_patches_imports_pysyncobj():
    importing = re.compile(r"^\s*(from|import) pysyncobj", re.MULTILINE)
    files = (file for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    importers = {file.relative_to(ROOT).parts[:2] for file in files if importing.search(file.read_text())}
    assert importers == {("manager", "raft")}


def test_the_manager_needs_no_further_code_to_apply_an_entry_or_admit_a_write():
    """pip may have replaced the files by then, and the managers' states must not come to differ."""
    importing_late = set()
    for module in started("manager")["modules"]:
        if module.partition(".")[0] in PACKAGES:
            path = ROOT.joinpath(*module.split("."))
            file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
            if set(local_imports(file.read_text())) - sys.stdlib_module_names:
                importing_late.add(module)
    assert importing_late == OPTIONAL_IN_THE_MANAGER
