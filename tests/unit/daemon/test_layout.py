"""Packages with many subjects keep their modules in folders."""

from collections import Counter
from importlib import resources
from pathlib import Path

import pytest


@pytest.mark.parametrize("package", ["cluster", "shoal.daemon"])
def test_at_most_twelve_modules_lie_loose(package: str) -> None:
    names = [file.name for file in resources.files(package).iterdir()]
    loose = [name for name in names if name.endswith(".py") and name != "__init__.py"]
    assert 0 < len(loose) <= 12, loose


@pytest.mark.parametrize("package", ["cluster", "netplane", "worker", "manager", "shoal"])
def test_no_folder_has_more_than_25_loose_modules(package: str) -> None:
    files = Path(str(resources.files(package))).rglob("*.py")
    modules = Counter(file.parent for file in files if file.name != "__init__.py")
    assert modules
    assert not {folder: count for folder, count in modules.items() if count > 25}
