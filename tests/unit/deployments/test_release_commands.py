"""`shoal releases`, `shoal rollback` and `shoal cancel` against the real API."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Task
from cluster.states import TaskState
from shoal.cli.main import main
from tests.unit.deployments.live import Live, migration, service

DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}


class Ended(NamedTuple):
    status: object
    out: str
    err: str


Shoal = Callable[..., Awaitable[Ended]]


@pytest.fixture
def shoal(
    live: Live, capfd: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Shoal:
    """Run the command in the folder of the project shop. Time stands still unless `ticking`."""
    (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: '${UNSET:?}', odd: 1}}")
    monkeypatch.chdir(tmp_path)
    for name in ("DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH", "COMPOSE_PROJECT_NAME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SHOAL_HOST", f"tcp://127.0.0.1:{live.api.client.port}")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))

    def call(*arguments: str) -> object:
        with pytest.raises(SystemExit) as ending:
            main(list(arguments))
        return ending.value.code

    async def run(line: str, *more: str, ticking: bool = False) -> Ended:
        if ticking:
            async with live.ticking():
                return await run(line, *more)
        return Ended(await asyncio.to_thread(call, *line.split(), *more), *capfd.readouterr())

    return run


async def two_releases(live: Live, **more: object) -> None:
    await live.deploy(service("web", port=80), Commit="a" * 40, Subject="First", **more)
    await live.deploy(service("web", "v2", port=80), Commit="b" * 40, Subject="Second")


async def test_a_bare_rollback_shows_its_plan_asks_and_is_listed(live: Live, shoal: Shoal) -> None:
    await live.deploy(service("web", Container=DATA), migration(Migration=True), Commit="a" * 40)
    subject = "\x1b[2J\tA subject that is far too long for one short row"
    await live.deploy(service("web", "v2", Container=DATA), migration("v2", Migration=True), Subject=subject)
    status, out, _ = await shoal("rollback --dry-run")
    assert status == 0
    assert out.startswith("Stack shop will be rolled back to release 1 (")
    assert "image: v2 → v1" in out
    assert "Not undone: job shop_migrate ran in release 2" in out
    assert "Not undone: the data in volumes stays" in out
    status, _, err = await shoal("rollback")
    assert status == 2
    assert "add --yes" in err
    assert live.view.count(Deployment) == 2

    status, out, _ = await shoal("rollback --yes", ticking=True)
    assert (status, out.splitlines()[-1]) == (
        0,
        "Stack shop was rolled back to release 1. The rollback is recorded as release 3.",
    )
    assert (live.images(), live.starts["migrate", "v1"]) == ({"web": {"v1"}}, 1)
    head, third, second, first = (await shoal("releases")).out.splitlines()
    assert head.split() == ["RELEASE", "TIME", "USER", "COMMIT", "SUBJECT", "RESULT"]
    assert third.endswith("deployed, rollback to 1")
    assert "…" in second
    assert "\x1b" not in second
    assert " aaaaaaa " in first
    assert json.loads((await shoal("releases --json")).out)[1]["Subject"] == subject
    assert (await shoal("releases -p shop --format {{.Release}}")).out.split() == ["3", "2", "1"]
    status, _, err = await shoal("rollback --yes")
    assert status == 1
    assert "has no earlier good release to roll back to" in err
    assert "`shoal rollback --stack shop --to VERSION`" in err
    assert (await shoal("rollback --stack shop --release 2 --yes", ticking=True)).status == 0
    assert live.images() == {"web": {"v2"}}


async def test_after_a_release_that_was_rolled_back_the_last_good_one_runs(live: Live, shoal: Shoal) -> None:
    await two_releases(live)
    await live.deploy(service("web", "crash", port=80))
    assert await shoal("rollback --yes") == (
        0,
        "Stack shop runs release 2 already (release 3: rolled-back). Nothing was changed.\n"
        "To roll back further, run `shoal rollback --stack shop --release 1`.\n",
        "",
    )
    out = (await shoal("releases 3")).out
    assert "non-zero exit (1)" in out
    assert "undone" in out.splitlines()[-1]
    assert json.loads((await shoal("releases 3 --json")).out)["Steps"][-1]["Name"] == "shop_web"
    status, _, err = await shoal("rollback --release 3 --yes")
    assert status == 1
    assert "was never fully deployed" in err


async def test_a_stack_without_releases_is_pointed_to_its_versions(live: Live, shoal: Shoal) -> None:
    for command in ("rollback", "releases"):
        status, _, err = await shoal(command)
        assert status == 1
        assert "there is no stack shop" in err
    spec = service("web", Spec={"Labels": {"com.docker.stack.namespace": "shop"}})["Spec"]
    await live.api.ok("POST", "/services/create", spec)
    for command, code in (("rollback", 1), ("releases", 0)):
        status, _, err = await shoal(command)
        assert status == code
        assert "`shoal rollback --stack shop --to VERSION`" in err
    assert "`shoal releases --stack shop`" in (await shoal("history --stack shop")).err


@pytest.mark.parametrize(
    "arguments",
    [["web"], [""], ["--all"], ["--stack", ""], ["-p", "../x"], ["--release", "0"], ["--to=1"]],
    ids=str,
)
async def test_an_unclear_rollback_never_means_the_folders_stack(
    live: Live, shoal: Shoal, arguments: list[str]
) -> None:
    await two_releases(live)
    assert ((await shoal("rollback --yes", *arguments)).status, live.view.count(Deployment)) == (2, 2)


async def test_a_rollback_whose_image_is_gone_leaves_what_ran(live: Live, shoal: Shoal) -> None:
    await two_releases(live)
    status_of = live._status

    def without_v1(task: Task) -> object:
        container = replace(task.spec.container_spec, image=task.spec.image.replace("v1", "missing"))
        return status_of(replace(task, spec=replace(task.spec, container_spec=container)))

    live._status = without_v1
    status, _, err = await shoal("rollback --yes", ticking=True)
    assert status in (1, 3)
    assert "no such image" in err
    assert "Running (responses not checked)" in err
    assert (live.images(), live.starts["web", "v2"]) == ({"web": {"v2"}}, 1)


async def test_a_rollback_whose_secret_is_gone_is_refused_before_the_question(
    live: Live, shoal: Shoal
) -> None:
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
    await live.api.ok("POST", "/secrets/create", {"Name": "key", "Data": "eA=="})
    await live.deploy(service("web", Container={"Secrets": [{"SecretName": "key", "File": file}]}))
    await live.deploy(service("web", "v2"))
    await live.run(20)
    await live.api.ok("DELETE", "/secrets/key")
    steps = live.view.count(DeploymentStep)
    status, _, err = await shoal("rollback")
    assert status == 1
    assert "key" in err
    assert err.splitlines()[-1].strip() == "Nothing was changed"
    assert (live.images(), live.view.count(DeploymentStep)) == ({"web": {"v2"}}, steps)


@pytest.mark.parametrize("defaults", ["safe", "plain"])
async def test_a_second_rollback_does_not_undo_the_first(live: Live, shoal: Shoal, defaults: str) -> None:
    await two_releases(live, Defaults=defaults)
    first = await live.api.ok("POST", "/shoal/stacks/shop/rollback", {})
    status, _, err = await shoal("rollback --yes")
    assert status == 1
    assert "is being rolled back, as release 3" in err
    assert (await live.api.ok("POST", "/shoal/stacks/shop/rollback", {}))["Number"] == 3
    assert ((await live.ended(first))["Status"], live.images()) == ("deployed", {"web": {"v1"}})


async def test_during_a_deployment_a_rollback_points_to_cancel_which_goes_back(
    live: Live, shoal: Shoal
) -> None:
    await two_releases(live)
    await live.post(service("web", "deaf", port=80), Timeout=86400)
    await live.run(5)
    status, _, err = await shoal("rollback --yes")
    assert status == 1
    assert "`shoal cancel --stack shop`" in err
    status, out, _ = await shoal("cancel", ticking=True)
    assert status == 0
    assert "Release 3 is cancelled: the services are as before." in out
    assert live.images() == {"web": {"v2"}}
    status, _, err = await shoal("cancel")
    assert status == 1
    assert "is not being deployed" in err


async def test_a_rollback_ends_a_plain_stacks_deployment_and_returns_to_what_ran(
    live: Live, shoal: Shoal
) -> None:
    await two_releases(live, Defaults="plain")
    await live.post(service("web", "v3", port=80, Spec={"UpdateConfig": {"Monitor": 10**14}}), Timeout=86400)
    await live.run(5)
    status, out, _ = await shoal("rollback --yes", ticking=True)
    assert status == 0
    assert "Release 3 is still being deployed" in out
    assert live.images() == {"web": {"v2"}}


async def test_cancel_names_the_abort_of_a_waiting_canary(live: Live, shoal: Shoal) -> None:
    for image in ("v1", "v2"):
        await live.deploy(service("web", image, replicas=3, Spec={"Labels": {"shoal.release.canary": "1"}}))
    status, _, err = await shoal("cancel")
    assert status == 1
    assert "`shoal canary abort shop_web`" in err


async def test_a_rollback_that_has_failed_is_not_suggested(live: Live, shoal: Shoal) -> None:
    await two_releases(live)
    live.amend = lambda task, status: (
        replace(status, state=TaskState.FAILED)
        if task.spec.image == "v1" and status.state is TaskState.RUNNING
        else status
    )
    assert (await live.roll_back())["Status"] == "rolled-back"
    assert (await shoal("rollback --dry-run")).out.endswith("The rollback to release 1 failed.\n")
