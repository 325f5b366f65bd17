"""A deployment does not undo unasked what a service wrote. A real folder stands for the node's volume."""

import os
import tarfile
from collections.abc import Mapping
from pathlib import Path

import pytest

from cluster.files import closing_fd
from cluster.protocol.tunnels import ListedFile
from cluster.volumes.seed_record import decoded
from manager.backup.manifest import Stored, VolumePart
from manager.restores.planning.project_files import for_stack, overwrite_warnings, with_record
from shoal.commands.bound_files import changed_files
from shoal.commands.project import fetch
from tests.unit.deployments.command_line import Shell
from tests.unit.volumes.bound_volume import Volume
from worker.runtime.mounts.seeding import known_digests, note_fetched
from worker.tunnels.listing import list_files, readable

UP = "compose up -d --pull never"
LOCAL = Path("files/app.ini")
FIRST = "a\nb\nc\nd\ne\n"


@pytest.fixture
def volume(shoal: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Volume:
    volume = Volume(tmp_path / "node")

    def listing(engine: object, task: str, bind: object, fetched: Mapping[str, str] = {}) -> list[ListedFile]:
        with closing_fd(os.open(volume.data, os.O_RDONLY)) as top:
            listed = list_files(top, (), known_digests(volume.point), 0)
        note_fetched(volume.point, readable(fetched, listed))
        return listed

    def download(engine: object, task: str, path: str) -> tuple[tarfile.TarInfo, bytes]:
        file, entry = volume.data / Path(path).name, tarfile.TarInfo()
        entry.mode, entry.uid, entry.gid = file.stat().st_mode & 0o777, os.getuid(), os.getgid()
        return entry, file.read_bytes()

    for module in (fetch, changed_files):
        monkeypatch.setattr(module, "list_volume", listing)
        monkeypatch.setattr(module, "download", download)
    bind("./files:/config")
    LOCAL.parent.mkdir()
    return volume


def bind(mount: str) -> None:
    Path("compose.yaml").write_text(f"name: shop\nservices: {{web: {{image: v1:1, volumes: [{mount}]}}}}")


async def deploy(shoal: Shell, volume: Volume, text: str, flags: str = "") -> str:
    LOCAL.write_text(text)
    ended = await shoal(f"{UP} {flags}")
    assert ended.code == 0, ended.err
    volume.start({"app.ini": text})
    return ended.out + ended.err


async def fetched(shoal: Shell, volume: Volume) -> None:
    await deploy(shoal, volume, "as shipped")
    (volume.data / "app.ini").write_text(FIRST.replace("c", "generated"))
    assert (await shoal("compose fetch")).code == 0
    await deploy(shoal, volume, FIRST)


async def test_a_file_that_was_never_fetched_is_replaced_only_with_the_flag(
    shoal: Shell, volume: Volume
) -> None:
    await deploy(shoal, volume, FIRST)
    (volume.data / "app.ini").write_text("theirs")
    LOCAL.write_text("mine")
    before, refused = shoal.live.service("web").spec, await shoal(UP)
    assert (refused.code, shoal.live.service("web").spec) == (1, before)
    assert "--replace-files" in refused.err
    await deploy(shoal, volume, "mine", "--replace-files")
    assert volume.files() == {"app.ini": "mine", "app.ini.set-aside": "theirs"}


async def test_changes_on_both_sides_stop_the_deployment_until_they_are_merged(
    shoal: Shell, volume: Volume
) -> None:
    await fetched(shoal, volume)
    (volume.data / "app.ini").write_text(FIRST.replace("e", "secret"))
    LOCAL.write_text(FIRST.replace("a", "user"))
    refused = await shoal(UP)
    assert refused.code == 1, refused.err
    await shoal.follow(refused, "--merge")
    await deploy(shoal, volume, LOCAL.read_text())
    assert volume.files()["app.ini"] == "user\nb\nc\nd\nsecret\n"


async def test_a_merge_leaves_conflicts_to_the_user(shoal: Shell, volume: Volume) -> None:
    await deploy(shoal, volume, FIRST)
    (volume.data / "app.ini").write_text("theirs\n")
    LOCAL.write_text("mine\n")
    assert (await shoal("compose fetch --merge")).code == 1
    assert {"mine", "theirs"} <= set(LOCAL.read_text().split())
    assert (await shoal(UP)).code == 1
    await deploy(shoal, volume, "resolved\n")
    assert volume.files()["app.ini"] == "resolved\n"


async def test_after_down_the_plan_says_how_to_keep_the_services_changes(
    shoal: Shell, volume: Volume
) -> None:
    await deploy(shoal, volume, FIRST)
    (volume.data / "app.ini").write_text("theirs\n")
    assert (await shoal("compose down")).code == 0
    assert "fetch --merge" not in (await shoal(f"{UP} --dry-run")).out
    LOCAL.write_text("mine\n")
    planned = await shoal(f"{UP} --dry-run")
    assert "fetch --merge" in planned.out + planned.err


async def test_an_earlier_backup_gets_the_record_that_its_node_had(shoal: Shell, volume: Volume) -> None:
    await deploy(shoal, volume, FIRST)
    saved, stored = shoal.live.view, Stored("", 0, "")
    part = VolumePart(name="shop_bind.files", kind="local", node="host1", time=1, stored=stored, stack="shop")
    part = with_record(part, saved)
    copies = decoded(for_stack(part, "staging"))
    assert {path: (each.digest, each.service) for path, each in copies.items()} == {
        "app.ini": (known_digests(volume.point)["app.ini"].seeded, "staging_web")
    }
    assert not list(overwrite_warnings(part, saved))
    await deploy(shoal, volume, "newer")
    (warning,) = overwrite_warnings(part, shoal.live.view)
    assert "app.ini" in warning


async def test_a_fetched_file_is_the_base_of_the_next_edit(shoal: Shell, volume: Volume) -> None:
    async def hints() -> bool:
        return "compose up -d`" in (await shoal("compose restart")).err

    assert (await shoal(UP)).code == 0
    assert not await hints()
    (volume.data / "app.ini").write_text("generated")
    assert (await shoal("compose fetch")).code == 0
    assert await hints()
    await deploy(shoal, volume, "edited")
    (volume.data / "app.ini").write_text("edited, with a secret")
    (volume.data / "app.ini").chmod(0o600)
    assert (await shoal("compose fetch --dry-run")).code == 0
    LOCAL.write_text("stale")
    assert (await shoal(UP)).code == 1
    LOCAL.write_text("edited")
    assert (await shoal("compose fetch")).code == 0
    assert LOCAL.stat().st_mode & 0o777 == 0o600
    await deploy(shoal, volume, f"{LOCAL.read_text()}, and more")
    assert volume.files()["app.ini"] == "edited, with a secret, and more"


@pytest.mark.parametrize("in_task", [FIRST, "changed"])
async def test_the_plan_warns_of_a_changed_single_file(shoal: Shell, volume: Volume, in_task: str) -> None:
    bind("./files/app.ini:/app.ini")
    await deploy(shoal, volume, FIRST)
    (volume.data / "app.ini").write_text(in_task)
    told = await deploy(shoal, volume, "edited")
    assert ("compose cp web:/app.ini" in told) is (in_task != FIRST)
