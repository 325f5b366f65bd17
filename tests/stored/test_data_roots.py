"""The migration of each recorded data root keeps what users stored, wherever it is killed."""

import shutil
from itertools import count
from pathlib import Path
from typing import get_args

import pytest

from tests.stored import machines
from worker.migrations.chain import migrate
from worker.migrations.changes import Change


class Killed(BaseException):
    pass


def files(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def migrates_within(changes: int, root: Path) -> bool:
    """Run the migration, and kill it before any further change."""
    left = iter(range(changes))
    with pytest.MonkeyPatch.context() as patch:
        for kind in get_args(Change):

            def apply(self: Change, real=kind.apply) -> None:
                if next(left, None) is None:
                    raise Killed
                real(self)

            patch.setattr(kind, "apply", apply)
        try:
            migrate(root, root / "no exec root")
        except Killed:
            return False
    return True


@pytest.mark.parametrize("name", machines.names())
def test_a_killed_migration_goes_on_and_a_second_changes_nothing(name: str, tmp_path: Path) -> None:
    machines.unpack_files(name, tmp_path, ("data/",))
    recorded, root = tmp_path / "data", tmp_path / "root"
    shutil.rmtree(recorded / "volumes/blog_posts/_data/many", ignore_errors=True)  # they would only cost time
    results = []
    for changes in count():
        shutil.copytree(recorded, root)
        before = files(root)
        was_whole = migrates_within(changes, root)
        migrate(root, root / "no exec root")
        assert migrates_within(0, root)
        results.append(files(root))
        shutil.rmtree(root)
        if was_whole:
            break
    assert len(results) > 1
    assert [changes for changes, result in enumerate(results) if result != results[-1]] == []
    of_users = {path: data for path, data in before.items() if {"_data", "upper", "d"} & set(path.parts)}
    assert of_users
    assert of_users.items() <= results[-1].items()
    logs = [data for path, data in before.items() if path.suffix == ".log"]
    assert logs
    assert [data for data in logs if data not in results[-1].values()] == []
