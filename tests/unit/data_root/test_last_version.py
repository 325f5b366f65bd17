"""shoald takes a running node over only from 0.5.0, and no data root from a newer format."""

import json
from pathlib import Path

import pytest

from cluster.errors import Conflict
from worker.migrations import last_version
from worker.migrations.chain import migrate
from worker.migrations.last_version import FORMAT, refusal

MEMBERSHIP, SANDBOX = "data/swarm/state.json", "run/network/sandboxes/a.json"
OLD_MEMBER = {MEMBERSHIP: {"advertise_local": True}}
OLD_BEHIND_ROUTER = {MEMBERSHIP: {"advertise_local": False}}
MEMBER = {MEMBERSHIP: {"advertise_local": True, "interfaces": []}}
OLD_SANDBOX = {SANDBOX: {"spec": {}, "dns_port": 5353}}
NEW_SANDBOX = {SANDBOX: {"spec": {"own_routes": False}, "dns_port": 5353}}
RESOLVER = {"run/network/sandboxes/.resolver.json": {}}


@pytest.fixture(autouse=True)
def _exec_root_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(last_version, "in_memory", lambda path: True)


def node(root: Path, files: dict[str, object]) -> tuple[Path, Path]:
    (root / "run/containers/files").mkdir(parents=True)
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(json.dumps(content))
    return root / "data", root / "run"


@pytest.mark.parametrize(
    "files",
    [
        OLD_MEMBER,
        OLD_SANDBOX,
        OLD_BEHIND_ROUTER | OLD_SANDBOX,
        MEMBER | OLD_SANDBOX,
        {"data/format": FORMAT + 1},
    ],
    ids=["no containers", "no cluster", "behind a router", "downgraded", "newer"],
)
def test_another_version_s_node_is_refused_unchanged(tmp_path: Path, files: dict[str, object]) -> None:
    roots = node(tmp_path, files | {"data/volumes/old/generation": 1})
    before = sorted(tmp_path.rglob("*"))
    with pytest.raises(Conflict):
        migrate(*roots)
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.parametrize(
    "files",
    [{}, MEMBER, OLD_BEHIND_ROUTER, MEMBER | OLD_SANDBOX | RESOLVER, MEMBER | NEW_SANDBOX, {MEMBERSHIP: "?"}],
    ids=["new", "no containers", "behind a router", "rolled from 0.4.0", "resolver is starting", "damaged"],
)
def test_a_node_of_0_5_0_is_taken_over(tmp_path: Path, files: dict[str, object]) -> None:
    assert refusal(*node(tmp_path, files)) == ""


@pytest.mark.parametrize("exec_root", ["in memory", "on disk"])
def test_an_old_node_starts_after_a_boot_and_from_then_on(tmp_path: Path, exec_root: str) -> None:
    data, run = node(tmp_path, OLD_MEMBER | OLD_SANDBOX)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(last_version, "in_memory", lambda path: exec_root == "in memory")
        migrate(data, run if exec_root == "on disk" else tmp_path / "emptied")
    assert refusal(data, run) == ""


def test_a_node_starts_although_its_format_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "format.new").mkdir()
    migrate(tmp_path, tmp_path / "run")
    assert not (tmp_path / "format").exists()
