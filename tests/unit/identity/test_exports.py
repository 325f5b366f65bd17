"""`import *` from a package that gathers names brings these, and no submodule."""

from types import ModuleType

import pytest


@pytest.mark.parametrize(
    ("package", "name"), [("spec", "ServiceSpec"), ("objects", "AnyObject"), ("engine_json", "task_json")]
)
def test_a_star_import_brings_names_and_no_modules(package: str, name: str) -> None:
    namespace: dict[str, object] = {}
    exec(f"from cluster.{package} import *", namespace)
    assert name in namespace
    assert not any(isinstance(value, ModuleType) for value in namespace.values())
