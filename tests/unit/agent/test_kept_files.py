"""A node moves a slot's files from the container that has ended to its successor."""

import asyncio
import os
from pathlib import Path
from typing import cast

import pytest
from msgspec.structs import replace

from cluster.extensions.keep_files import KEEP_FILES
from cluster.objects import ContainerStatus, OneOff, Task, TaskStatus
from cluster.states import TaskState
from cluster.values.container_ids import container_id
from tests.fakes.clock import ManualClock, settle
from tests.fakes.engine import EngineRuntime, fake_engine
from worker.agent.execution import kept_files
from worker.agent.execution.kept_files import KeptFiles, kept_id
from worker.agent.executor import TaskFailed
from worker.model.container import ContainerConfig, InMemoryFile
from worker.model.task_ids import TASK_LABEL
from worker.runtime.directory import ContainerPaths, copy_private_files
from worker.runtime.oci import OCIRuntime
from worker.volumes.mounts import resolve_mounts

FIRST = Task(id="t1", service_id="s", slot=1, node_id="n", service_labels={KEEP_FILES.label: "true"})
SECOND, THIRD = (replace(FIRST, id=f"t{n}", created_version=n, files_of="t1", ran_on="n") for n in (2, 3))


class Runtime(EngineRuntime):
    def upper(self, id: str) -> Path:
        return self.folder / id / "upper"

    def private_files(self, id: str) -> Path:
        return self.folder / id / "private"

    async def cleared(self, id: str) -> None:
        """Nothing is mounted."""


class Host:
    """Each container writes its task's id into its layer, its anonymous volume and its copy of a config."""

    def __init__(self, folder: Path) -> None:
        self.runtime = Runtime(clock := ManualClock())
        self.runtime.folder = folder / "containers"
        self.volumes = fake_engine(folder, clock, self.runtime).volumes
        self.files = KeptFiles(cast("OCIRuntime", self.runtime), self.volumes)

    async def create(self, task: Task, image: str = "one") -> None:
        id = container_id(task.id)
        for name in ("upper", "work"):
            (self.runtime.folder / id / name).mkdir(parents=True)
        config = ContainerConfig(
            id=id,
            layers=(),
            args=("sleep", "9"),
            image_id=image,
            hostname=self.files.host_name(task, image) or task.id,
            labels={TASK_LABEL: task.id},
            mounts=resolve_mounts(id, (), ["/data"], self.volumes),
            kept_files=kept_id(task),
        )
        await self.runtime.create(config)

    async def start(self, task: Task) -> set[str]:
        """Return the tasks whose files the container finds."""
        id = container_id(task.id)
        await self.files.take(task)
        await self.runtime.start_container(id)
        self.runtime.private_files(id).mkdir(exist_ok=True)
        (volume,) = self.runtime.get(id)[0].mounts
        assert volume.source is not None
        folders = (self.runtime.upper(id), self.runtime.private_files(id), volume.source)
        (found,) = {frozenset(os.listdir(each)) for each in folders}
        for folder in folders:
            (folder / task.id).touch()
        return set(found)

    async def run(self, task: Task, image: str = "one") -> set[str]:
        await self.create(task, image)
        found = await self.start(task)
        self.runtime.end(container_id(task.id), 1)
        return found

    async def remove(self, task: Task) -> None:
        async with self.files.removing(container_id(task.id)):
            await self.runtime.remove(container_id(task.id))


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    if os.geteuid():
        monkeypatch.setattr(kept_files, "HOLDS", "user.shoal.kept-files")
    return Host(tmp_path)


@pytest.mark.parametrize("first", [FIRST, replace(FIRST, service_labels={})], ids=["new", "opted in later"])
async def test_successors_get_the_files_and_the_host_name(host: Host, first: Task) -> None:
    assert [await host.run(each) for each in (first, SECOND, THIRD)] == [set(), {"t1"}, {"t1", "t2"}]
    assert host.runtime.get(container_id(THIRD.id))[0].hostname == "t1"


@pytest.mark.parametrize(
    ("task", "image"),
    [
        pytest.param(SECOND, "two", id="another image under the same tag"),
        pytest.param(replace(SECOND, files_of=""), "one", id="a release"),
        pytest.param(replace(SECOND, ran_on="other"), "one", id="the slot has run elsewhere since"),
        pytest.param(replace(SECOND, one_off=OneOff()), "one", id="a one-off"),
    ],
)
async def test_a_fresh_container(host: Host, task: Task, image: str) -> None:
    await host.run(FIRST)
    assert await host.run(task, image) == set()


async def test_two_containers_never_run_on_one_layer(host: Host) -> None:
    await host.create(FIRST)
    await host.start(FIRST)
    await host.create(SECOND)
    with pytest.raises(TaskFailed):
        await host.start(SECOND)
    waiting = asyncio.ensure_future(host.files.wait_for_holder(SECOND))
    await settle()
    assert not waiting.done()
    host.runtime.end(container_id(FIRST.id), 0)
    await waiting
    assert await host.start(SECOND) == {"t1"}


@pytest.mark.parametrize("removed", [FIRST, SECOND])
async def test_the_files_outlive_the_removal_of_any_one_container(host: Host, removed: Task) -> None:
    await host.run(FIRST)
    await host.run(SECOND)
    await host.remove(removed)
    assert await host.run(THIRD) == {"t1", "t2"}


async def test_disk_cleanup_spares_the_holder_until_another_version_runs(host: Host) -> None:
    await host.run(FIRST)
    await host.run(SECOND)
    ended = TaskStatus(state=TaskState.SHUTDOWN, container=ContainerStatus())
    stopped = [(FIRST, ended), (SECOND, ended)]
    assert host.files.needed(stopped) == {container_id(SECOND.id)}
    released = (replace(THIRD, files_of=""), TaskStatus(state=TaskState.RUNNING))
    assert host.files.needed([*stopped, released]) == set()


def test_a_writable_copy_stays_until_its_config_has_other_content(tmp_path: Path) -> None:
    paths = ContainerPaths(*(tmp_path / name for name in ("home", "bundle", "exit", "files", "unsaved")))
    file = InMemoryFile("/etc/app.ini", mode=0o644, private=True)
    config = ContainerConfig(id="c", layers=(), args=("app",), files=(file,), kept_files="t1")
    paths.home.mkdir()
    paths.files.mkdir()
    copy = paths.private_files / file.copy_name

    def start_with(content: str) -> str:
        (paths.files / "0").write_text(content)
        copy_private_files(paths, config, os.getuid(), os.getgid())
        return copy.read_text()

    assert start_with("one") == "one"
    copy.write_text("the program's")
    assert start_with("one") == "the program's"
    assert start_with("two") == "two"


@pytest.mark.parametrize("link", ["", "run", "run/resolvconf"])
async def test_resolvconf_starts_anew_and_no_link_is_followed(host: Host, tmp_path: Path, link: str) -> None:
    await host.run(FIRST)
    upper = host.runtime.upper(container_id(FIRST.id))
    root = tmp_path / "host" if link else upper
    (root / "run/resolvconf/interfaces").mkdir(parents=True)
    (root / "run/resolvconf/interfaces/wg0").touch()
    if link:
        (upper / link).parent.mkdir(exist_ok=True)
        (upper / link).symlink_to(root / link)
    await host.create(SECOND)
    await host.files.take(SECOND)
    upper = host.runtime.upper(container_id(SECOND.id))
    assert (upper / FIRST.id).exists()
    assert (upper / "run/resolvconf/interfaces/wg0").exists() is bool(link)
