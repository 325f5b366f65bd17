"""A guard that the runtime is too old for is refused. The real crun stands in, with another version."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument, Unavailable
from tests.host.runtime.conftest import Node
from tests.host.runtime.containers import run
from tests.support.runtime_conformance import MakeConfig
from worker import syscalls
from worker.model.container import MountKind, MountPoint
from worker.runtime import launch, spawn
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.spawn import OCIProgram

pytestmark = pytest.mark.host


def stand_in(path: Path, name: str, version: str) -> str:
    real = shutil.which(name, path="/usr/sbin:/usr/bin")
    new = path.with_suffix(".new")
    new.write_text(
        f'#!/bin/sh\n[ "$1" = --version ] && exec echo {name} version {version}\nexec {real} "$@"\n'
    )
    new.chmod(0o755)
    return str(new.rename(path))


@pytest.fixture
def nested(tmp_path: Path, node: Node) -> Iterator[MountPoint]:
    """A read-only bind with a mount below its source."""
    below = tmp_path / "source" / "below"
    below.mkdir(parents=True)
    syscalls.mount("tmpfs", str(below), "tmpfs", 0)
    yield MountPoint(kind=MountKind.BIND, target="/data", source=below.parent, read_only=True)
    syscalls.unmount(str(below))


async def test_an_old_crun_is_refused_only_what_it_would_get_wrong(
    node: Node, config: MakeConfig, tmp_path: Path, nested: MountPoint
) -> None:
    crun = stand_in(tmp_path / "own-runtime", "crun", "0.17")
    runtime = await node.runtime(
        defaults=ContainerDefaults(runtime="own", runtimes={"own": OCIProgram(crun)})
    )
    with pytest.raises(Unavailable, match=r"/data has mounts below it, and crun 0\.17 is too old"):
        await run(runtime, config, "true", mounts=(nested,))
    flat = MountPoint(kind=MountKind.BIND, target="/data", source=tmp_path / "source/below", read_only=True)
    made = config("sleep", "1000", mounts=(flat,))
    await runtime.create(made)
    await runtime.start_container(made.id)
    assert (await runtime.exec(made.id, ["true"], user="root")).exit_code == 0
    with pytest.raises(Unavailable, match=r"crun 0\.17 is too old to run a command .* 0\.19\.1"):
        await runtime.exec(made.id, ["id"], user="7:7")

    stand_in(tmp_path / "own-runtime", "crun", "1.8")
    assert (await runtime.exec(made.id, ["id", "-G"], user="7:7")).output == b"7\n"
    assert "Read-only" in await run(runtime, config, "touch", "/data/below/x", mounts=(nested,))


@pytest.mark.skipif(spawn.find("runc") is None, reason="runc is not installed")
async def test_runc_takes_the_place_of_an_old_crun(
    node: Node, config: MakeConfig, tmp_path: Path, nested: MountPoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    runtime = await node.runtime()
    monkeypatch.setattr(spawn, "PATH", f"{tmp_path}:{spawn.PATH}")
    stand_in(tmp_path / "crun", "crun", "0.17")
    assert "Read-only" in await run(runtime, config, "touch", "/data/below/x", mounts=(nested,))


async def test_an_old_conmon_starts_nothing(node: Node, config: MakeConfig, tmp_path: Path) -> None:
    runtime = await node.runtime(conmon=stand_in(tmp_path / "conmon", "conmon", "2.0.9"))
    with pytest.raises(Unavailable, match=r"conmon 2\.0\.9 is too old"):
        await run(runtime, config, "true")


async def test_an_init_that_is_installed_later_is_used(
    node: Node, config: MakeConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    init = tmp_path / "a-new-init"
    monkeypatch.setattr(launch, "INIT_CANDIDATES", (str(init),))
    runtime = await node.runtime()
    with pytest.raises(InvalidArgument, match="install the package tini-static"):
        await run(runtime, config, "true", init=True)
    init.write_text('#!/bin/sh\necho "init $*"\n')
    init.chmod(0o755)
    assert await run(runtime, config, "true", init=True) == "init -- true\n"
