"""Refusals of a project's files, profiles, owner and releases end once their advice is followed."""

import os
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.api.stacks.checkout import Verdict
from cluster.errors import ErrorCode, InvalidArgument
from cluster.objects import DeploymentStep, Secret, Task
from cluster.states import NodeState
from shoal.client.engine.errors import EngineError
from shoal.deploy.building import other_environments
from shoal.deploy.context import IGNORE, Listing, ignored_in
from tests.support.advice import write_advised_yaml
from tests.unit.advice.shop import (
    DB,
    DEPLOY,
    FILE,
    deployed,
    edit,
    fill,
    refused,
    running,
    set_state,
    succeeds,
    write,
)
from tests.unit.deployments.command_line import Ended, Shell, sh
from tests.unit.deployments.live import PATH, service

WEB, RUNS = "web: {image: v1:1}", {"web": {"v1:1"}}
DEVICE = "{driver_opts: {type: none, o: bind, device: /srv/a}}"


@pytest.mark.parametrize(
    ("others", "line"),
    [
        ("app: {image: v1:1}", f"{DEPLOY} web"),
        ("", "compose up -d --pull never"),
        ("app: {image: v1:1, depends_on: [web]}", DEPLOY),
    ],
)
async def test_an_inactive_profile(shoal: Shell, others: str, line: str) -> None:
    write(f"web: {{image: v1:1, profiles: [debug]}}, {others}")
    await shoal.follow(await refused(shoal, line, 2))
    assert "web" in await running(shoal)


@pytest.mark.parametrize(
    ("defaults", "rejected"), [("safe", "networks: [n]"), ("plain", "deploy: {mode: global}")]
)
async def test_a_rejection_hides_no_loss_of_data(shoal: Shell, defaults: str, rejected: str) -> None:
    more = f"networks: {{n: {{internal: true}}}}\nx-shoal: {{defaults: {defaults}}}"
    await shoal("network create -d overlay shop_n")
    write(f"{WEB}, {DB}", more)
    await deployed(shoal)
    await fill(shoal, "host1", "shop_data")
    write(f"web: {{image: v1:1, {rejected}}}, db: {{image: v1:1, depends_on: [web]}}", more)
    assert "shop_db would start without its data" in (await refused(shoal, code=2)).err


async def test_a_rollback_to_a_version_asks_the_nodes(shoal: Shell) -> None:
    await deployed(shoal, "db: {image: v1:1}")
    line = f"rollback --stack shop --yes --to {shoal.live.view.index}"
    await deployed(shoal, DB)
    assert "--allow-empty-volumes" in (await refused(shoal, line)).err
    shoal.live.api.manager.vacant_paths = {("shop_data", ".")}
    await succeeds(shoal, line)


@pytest.mark.parametrize("line", ["status -f my.yml", f"{DEPLOY} -f my.yml"])
async def test_a_project_that_seems_another(shoal: Shell, line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sh("git init -q; git remote add origin https://example.com/team/shop")
    await deployed(shoal, "web: {image: v1:1, pull_policy: never}")
    sh(
        "mkdir b; mv compose.yml b/my.yml; cd b; git init -q; git remote add origin "
        "https://example.com/new/store"
    )
    monkeypatch.chdir("b")
    if line.startswith("deploy"):  # as if the other project came between the question and the deployment
        monkeypatch.setattr("shoal.client.stacks.stored.verdict", lambda *_: Verdict(settled=True))
    await shoal.follow(await refused(shoal, line), "--take-over")
    await succeeds(shoal, line)


@pytest.mark.parametrize("line", ["status", DEPLOY])
async def test_another_environment(shoal: Shell, line: str) -> None:
    write(WEB)
    for name in ("production", "prod"):
        Path(f".env.{name}").write_text("A=1")
    await succeeds(shoal, f"{DEPLOY} -e production")
    refusal = await shoal(line)
    assert refusal.code
    (option,) = re.findall(r"(?:add|with) (-e \w+)", refusal.err)
    await succeeds(shoal, f"{line} {option}")


async def test_the_values_of_another_environment(shoal: Shell) -> None:
    write(WEB)
    Path(".env.staging").write_text("A=1")
    await succeeds(shoal, f"{DEPLOY} -e staging")
    line = f"{DEPLOY} --env-file .env.staging"
    (option,) = re.findall(r"Deploy with (-e \w+) instead", (await refused(shoal, line)).err)
    await succeeds(shoal, f"{DEPLOY} {option}")


async def test_a_network_that_others_use(shoal: Shell) -> None:
    write("web: {image: v1:1, networks: [n]}", "networks: {n: {internal: false}}")
    await deployed(shoal)
    await succeeds(shoal, "service create -d --no-resolve-image --name x --network shop_n v1:1")
    edit("false", "true")
    assert "rename the network" in (await refused(shoal, code=2)).err
    edit("true", "true, name: other")
    await deployed(shoal)


@pytest.mark.parametrize("why", ["in the node's folder", "in its folder on host2"])
async def test_a_volume_with_other_options(shoal: Shell, why: str) -> None:
    write(DB)
    if "host2" in why:
        await fill(shoal, "host2", "shop_data")
    else:
        await deployed(shoal)
    write(DB)
    edit("data: {}", f"data: {DEVICE}")
    advice = (await refused(shoal, code=2)).err
    assert re.search(f"{why}.*another name in the file", advice)
    edit("driver_opts", "name: other, driver_opts")
    await succeeds(shoal, f"{DEPLOY} {re.findall('--allow[a-z-]+', advice)[0]}")


async def test_a_cluster_volume_that_differs(shoal: Shell) -> None:
    def stack(name: str, size: int) -> dict:
        cluster = {"AccessMode": {"MountVolume": {}}, "CapacityRange": {"RequiredBytes": size}}
        return {"Volumes": [{"Name": name, "Driver": "csi", "ClusterVolumeSpec": cluster}]}

    await shoal.live.deploy(**stack("shop_disk", 1))
    assert "another name" in (await shoal.live.api("POST", PATH, stack("shop_disk", 2)))[1]["message"]
    assert (await shoal.live.deploy(**stack("shop_other", 2)))["Status"] == "deployed"


@pytest.mark.parametrize("gone", [Secret, DeploymentStep])
async def test_a_release_whose_parts_are_gone(shoal: Shell, gone: type) -> None:
    first = "web: {image: v1:1, secrets: [s]}", "secrets: {s: {environment: KEY}}"
    write(*first)
    await deployed(shoal)
    ids = [each.id for each in shoal.live.view.all(gone)]
    await deployed(shoal, "web: {image: v2:1}")
    await shoal.live.store.update(lambda tx: [tx.delete(gone, id) for id in ids])
    assert "Deploy that release's files again" in (await refused(shoal, "rollback --yes --release 1")).err
    write(*first)
    assert await deployed(shoal) == RUNS


async def test_no_release_to_return_to(shoal: Shell) -> None:
    write(WEB)
    for line in ("rollback", "releases"):
        await shoal.follow(await refused(shoal, line), "stack ls")
    await deployed(shoal)
    refusal = await refused(shoal, "rollback")
    await shoal.follow(refusal, "releases")
    _, answer = await shoal.live.api("POST", "/shoal/stacks/shop/rollback", {})
    await shoal.follow(Ended(1, "", answer["message"]))


async def test_a_release_that_never_ran(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    for image in ("v1:1", "missing:1", "v2:1"):
        await deployed(shoal, f"web: {{image: {image}}}")
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    refusal = await refused(shoal, "rollback --release 2")
    assert "never fully deployed" in refusal.err
    await shoal.follow(refusal)
    assert await running(shoal) == RUNS


async def test_a_folder_that_names_no_stack(shoal: Shell) -> None:
    await shoal.live.deploy(service("web"))
    assert "--stack NAME" in (await refused(shoal, "releases", 2)).err
    await succeeds(shoal, "releases --stack shop")


async def test_a_migration_on_a_lost_node(shoal: Shell) -> None:
    write(
        "m: {image: long:1}, web: {image: v1:1, depends_on: {m: {condition: service_completed_successfully}}}"
    )
    await succeeds(shoal, DEPLOY)
    await shoal.live.run(3)
    (node,) = (task.node_id for task in shoal.live.view.all(Task) if task.running)
    shoal.live.silent.add(node)
    await set_state(shoal, node, NodeState.DOWN)
    edit("long", "v2")
    await shoal.follow(await refused(shoal, code=2), "service rm")
    assert await deployed(shoal) == RUNS


async def test_scaling_a_job(shoal: Shell) -> None:
    await deployed(shoal, "job: {image: v1:1, deploy: {mode: replicated-job}}")
    refusal = await refused(shoal, "compose scale job=2", 2)
    write_advised_yaml(refusal.err, FILE)
    await deployed(shoal)
    assert shoal.live.service("job").spec.mode.replicated_job.total_completions == 2


async def test_a_stack_that_is_too_large(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shoal.deploy.wanted.MAX_OBJECTS", 2)
    write("web: {image: v1:1, secrets: [key]}", "secrets: {key: {environment: KEY}}")
    assert "external" in (await refused(shoal, code=2)).err
    await shoal.live.api.ok("POST", "/secrets/create", {"Name": "key", "Data": "eA=="})
    edit("environment: KEY", "external: true")
    await succeeds(shoal, DEPLOY)


async def test_a_task_that_would_fit_nowhere(shoal: Shell) -> None:
    write(WEB, "x-shoal: {defaults: plain}")
    await deployed(shoal)
    nowhere = "placement: {constraints: [node.labels.a==b]}, update_config: {order: stop-first}"
    write(f"web: {{image: v1:1, deploy: {{{nowhere}}}}}", "x-shoal: {defaults: plain}")
    await shoal.follow(await refused(shoal), "service rm")
    await succeeds(shoal, DEPLOY)


async def test_an_image_that_only_the_nodes_have(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    unknown = EngineError(404, "manifest unknown").coded(ErrorCode.MANIFEST_UNKNOWN)
    monkeypatch.setattr("shoal.deploy.registries.Registries._resolve", lambda *_: unknown)
    monkeypatch.setattr("shoal.deploy.registries.Registries.volumes", lambda *_, **__: None)
    write("web: {image: '127.0.0.1:1/v1:1'}")
    advised = (await refused(shoal, "deploy --yes -d")).err.split("`")[-2]
    edit("image:", f"{advised}, image:")
    await succeeds(shoal, "deploy --yes -d")


@pytest.mark.parametrize("fault", ["pipe", "large", "name\udcff", "closed", ".env.staging"])
def test_what_a_build_must_ignore(tmp_path: Path, fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / fault
    {"pipe": os.mkfifo, "closed": os.mkdir}.get(fault, Path.touch)(file)
    if fault == "large":
        monkeypatch.setattr("shoal.deploy.context.MAX_BYTES", 99)
        file.write_bytes(bytes(100))

    def guarded(read):  # no mode keeps root out
        def reading(path):
            if str(path) == str(file):
                raise PermissionError(13, "Permission denied")
            return read(path)

        return reading

    for name in ("scandir", "listdir"):
        monkeypatch.setattr(os, name, guarded(getattr(os, name)))

    def build() -> None:
        listing = Listing(tmp_path, ignored_in(tmp_path), [""])
        assert not list(other_environments("web", listing, [tmp_path / ".env.staging"]))

    with pytest.raises(InvalidArgument, match=f"add .*{IGNORE}"):
        build()
    (tmp_path / IGNORE).write_text(f"{fault[:4]}*")
    build()
