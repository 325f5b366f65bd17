"""No change takes a service to an older volume unasked, and local data prevents no failover unannounced."""

import pytest

from cluster.volumes.catalog import Listings
from manager.local_volumes.catalog import catalog
from tests.support.advice import advised_command, write_advised_yaml
from tests.unit.advice.shop import (
    DB,
    DEPLOY,
    FILE,
    deployed,
    edit,
    imported,
    refused,
    running,
    succeeds,
    write,
)
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import remove

RENAMED = DB.replace("data:", "new:")


def mounted(shoal: Shell) -> str:
    return shoal.live.service("db").spec.task_template.mounts[0].source


async def test_an_older_volume_is_refused_until_it_is_copied_anew(shoal: Shell) -> None:
    await deployed(shoal, DB)
    await imported(shoal, "shop_new")  # while the service writes
    write(RENAMED)
    for line, volume in ((DEPLOY, "shop_new"), ("rollback --yes", "shop_data")):
        refusal = await refused(shoal, line)
        assert f"older data at /d: volume {volume} lacks" in refusal.err
        await shoal.follow(refusal, " stop ")
        await refused(shoal, line)  # the stop alone brings no write across
        assert f"import {volume} --node host1" in advised_command(refusal.err, "export")
        await imported(shoal, volume)
        await succeeds(shoal, line)
        assert (await running(shoal), mounted(shoal)) == ({"db": {"v1:1"}}, volume)
    await shoal.follow(await refused(shoal, "service rollback --detach shop_db"))
    assert mounted(shoal) == "shop_new"


@pytest.mark.parametrize(
    ("flag", "volume", "words"),
    [("", "shop_new", "keeps using shop_new"), ("--allow-empty-volumes", "shop_data", "kept in shop_new")],
)
async def test_another_service_fails_after_a_rename(shoal: Shell, flag: str, volume: str, words: str) -> None:
    await deployed(shoal, f"{DB}, web: {{image: v2:1}}")
    if not flag:
        await succeeds(shoal, "compose stop db")
        await imported(shoal, "shop_new")
    write(f"{RENAMED}, web: {{image: crash:1, depends_on: [db]}}")
    await succeeds(shoal, f"{DEPLOY} {flag}")
    assert words in (await shoal.live.ended({"Number": 2}))["Message"]
    assert mounted(shoal) == volume


@pytest.mark.parametrize("words", ["driver", "failover.after"])
async def test_a_local_volume_beside_a_replicated_one(shoal: Shell, words: str) -> None:
    write("db: {image: v1:1, volumes: ['data:/d', 'new:/n']}")
    edit("data: {}", "data: {driver: shoal}")
    said = await shoal(DEPLOY)
    (warning,) = (each for each in catalog(shoal.live.view, Listings({}, {})).warnings if "fail over" in each)
    assert warning in said.out + said.err
    write_advised_yaml(warning, FILE, words)
    said = await shoal(f"{DEPLOY} -p other")
    assert said.code == 0
    assert "can't fail over" not in said.out + said.err


@pytest.mark.parametrize("stopped", [False, True])
async def test_a_removal_does_not_make_a_copy_current(shoal: Shell, stopped: bool) -> None:
    await deployed(shoal, DB)
    if stopped:
        await succeeds(shoal, "compose stop db")
    await imported(shoal, "shop_new")
    await remove(shoal.live)
    write(RENAMED)
    if not stopped:
        assert "older data at /d" in (await refused(shoal, DEPLOY)).err
        await imported(shoal, "shop_new")
    await succeeds(shoal, DEPLOY)
