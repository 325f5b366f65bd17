"""Handing controllers on: on a machine, in a container, and where somebody else rules the tree."""

from pathlib import Path

import pytest

from tests.fakes.cgroup2 import FakeHierarchy
from worker.runtime.resources.cgroups import parent_path
from worker.runtime.resources.controllers import LIMITS, attempt, delegate

ALL = "cpuset cpu io memory hugetlb pids rdma misc"


def files(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def processes(tree: FakeHierarchy, group: str) -> list[str]:
    return tree.read(group, "cgroup.procs").split()


@pytest.mark.parametrize(
    ("asked", "path"),
    [
        ("/docker/buildx", "/docker/buildx"),
        ("mine", "/mine"),
        ("/mine/", "/mine"),
        ("//mine", "/mine"),
        ("../../mine/../x", "/x"),
        ("web.slice", "/web.slice"),
        ("web-blue.slice", "/web.slice/web-blue.slice"),
        ("/a/web-blue.slice", "/a/web-blue.slice"),
    ],
)
def test_a_parent_of_the_users_own(asked: str, path: str) -> None:
    assert parent_path(asked) == path


def test_on_a_machine_containers_have_every_limit_and_no_process_is_moved(tmp_path: Path) -> None:
    tree = FakeHierarchy(tmp_path, ALL, [2, 3], machine=True)
    found = delegate(tree, "/shoal/abc", init="/init.scope")
    assert found.enabled >= set(LIMITS)
    assert found.refused == {}
    tree.make("shoal/abc/container")
    assert tree.read("shoal/abc/container", "memory.max") == "max\n"
    assert processes(tree, "") == ["2", "3"]


def test_in_a_container_its_processes_move_to_a_leaf_first(tmp_path: Path) -> None:
    tree = FakeHierarchy(tmp_path, ALL, [1, 17])
    found = delegate(tree, "/shoal/abc", init="/")
    assert found.refused == {}
    assert processes(tree, "init") == ["1", "17"]
    tree.make("shoal/abc/container")
    assert tree.write("shoal/abc/container", "cgroup.procs", "17") is None


def test_a_container_whose_groups_became_invalid_is_put_right(tmp_path: Path) -> None:
    """Threaded controllers were handed on while processes were in the root group."""
    tree = FakeHierarchy(tmp_path, ALL, [1])
    for controller in ("cpu", "cpuset", "pids"):
        assert tree.write("", "cgroup.subtree_control", f"+{controller}") is None
    tree.make("shoal")
    assert tree.read("shoal", "cgroup.type") == "domain invalid\n"
    assert delegate(tree, "/shoal/abc", init="/").refused == {}
    assert tree.read("shoal", "cgroup.type") == "domain\n"


def test_a_root_that_an_init_rules_keeps_its_processes(tmp_path: Path) -> None:
    """LXC with systemd, entered from outside."""
    tree = FakeHierarchy(tmp_path, ALL, [40])
    found = delegate(tree, "/shoal/abc", init="/init.scope")
    assert processes(tree, "") == ["40"]
    assert found.enabled == set()
    assert "has processes of its own" in found.refused["memory"]
    assert tree.read("shoal", "cgroup.type") == "domain\n"


def test_processes_that_cannot_be_named_are_left(tmp_path: Path) -> None:
    """0 in cgroup.procs is a process of another PID namespace; writing it would move the writer."""
    tree = FakeHierarchy(tmp_path, ALL, [0, 5])
    found = delegate(tree, "/shoal", init="/")
    assert processes(tree, "init") == ["5"]
    assert found.refused.keys() == set(LIMITS)


def test_what_the_kernel_or_the_container_lacks_is_named(tmp_path: Path) -> None:
    (tmp_path / "machine").mkdir()
    machine = FakeHierarchy(tmp_path / "machine", "cpuset cpu io pids", machine=True)
    assert delegate(machine, "/shoal").refused.keys() == {"memory"}
    assert "the kernel does not offer it" in delegate(machine, "/shoal").refused["memory"]
    (tmp_path / "container").mkdir()
    container = FakeHierarchy(tmp_path / "container", "cpu pids")
    refused = delegate(container, "/shoal").refused
    assert refused.keys() == {"cpuset", "io", "memory"}
    assert "--privileged" in refused["memory"]


@pytest.mark.parametrize("machine", [True, False])
def test_an_attempt_tells_the_same_and_leaves_all_as_it_was(tmp_path: Path, machine: bool) -> None:
    tree = FakeHierarchy(tmp_path, ALL, [1, 17], machine=machine)
    tree.write("", "cgroup.subtree_control", "+pids")
    before = files(tmp_path)
    found = attempt(tree, init="/")
    assert found.enabled >= set(LIMITS)
    assert found.refused == {}
    assert files(tmp_path) == before


def test_control_groups_that_are_read_only_are_named(tmp_path: Path) -> None:
    tree = FakeHierarchy(tmp_path, ALL)
    tree.read_only = True
    refused = attempt(tree, init="/").refused
    assert refused.keys() == set(LIMITS)
    assert all("can't be written to" in reason for reason in refused.values())
