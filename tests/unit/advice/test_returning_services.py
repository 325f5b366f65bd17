"""A service that was removed and comes back is judged against its predecessor, while that has left data."""

import re

import pytest
from msgspec.structs import replace

from cluster.api.spec_json import spec_json
from cluster.objects import Secret, Service, Stack
from manager.removals.nodes import forget
from shoal.backup.coverage import mounts_left_out
from shoal.client import Client, Conflict
from tests.support.advice import advised_commands, write_advised_yaml
from tests.unit.advice.shop import DB, DEPLOY, FILE, deployed, edit, fill, imported, refused, succeeds, write
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.other_clients import DATA, advised_label, db, script
from tests.unit.deployments.other_clients import write as docker

RENAMED = DB.replace("data:", "new:")
WITH_SECRET = "db: {image: v1:1, volumes: ['data:/d'], secrets: [key]}", "secrets: {key: {file: key}}"


@pytest.mark.parametrize("removal", ["service rm shop_db", "compose down"])
async def test_a_renamed_volume_after_a_removal(shoal: Shell, removal: str) -> None:
    await deployed(shoal, DB)
    await fill(shoal, "host1", "shop_data")
    await succeeds(shoal, removal)
    await shoal.live.run(60)
    assert (await docker(shoal.live, db(DATA | {"Source": "shop_new"})["Spec"]))[0] == 409
    write(RENAMED)
    edit("new: {}", "new: {name: shop_dev}")
    refusal = await refused(shoal)
    assert " stop " not in refusal.err
    write_advised_yaml(refusal.err, FILE)
    await deployed(shoal)
    assert shoal.live.service("db").spec.task_template.mounts[0].source == "shop_data"


async def test_data_that_is_gone_refuses_nothing(shoal: Shell) -> None:
    await deployed(shoal, DB)
    await succeeds(shoal, "service rm shop_db")
    await shoal.live.store.update(lambda tx: forget(tx, "host1", ["shop_data"]))
    await deployed(shoal, RENAMED)


async def test_docker_gets_back_the_options_that_fit(shoal: Shell) -> None:
    scaling = {"shoal.scale.min": "3", "shoal.scale.max": "4", "shoal.scale.connections": "5"}
    await shoal.live.deploy(db(labels={"shoal.backup.dump": "dump", **scaling}), db(name="other"))
    await succeeds(shoal, "service rm shop_db")
    sent = db(labels={"shoal.scale.max": "2", "shoal.scale.connections": "5"})
    _, answer = await docker(shoal.live, sent["Spec"])
    assert "without its previous setting shoal.scale.min" in str(answer)
    assert shoal.live.service("db").spec.labels["shoal.backup.dump"] == "dump"


async def test_another_mode_is_refused_with_all_that_would_follow(shoal: Shell) -> None:
    await deployed(shoal, DB)
    await succeeds(shoal, "service create -d --no-resolve-image --name other -p 8080:80 v1:1")
    write(RENAMED.replace("}", ", ports: ['8080:80'], deploy: {mode: global}}"))
    refusal = await refused(shoal, code=2)
    for obstacle in ("mode change", "port '8080'", "empty volume shop_new"):
        assert obstacle in refusal.err
    edit("8080", "8081")
    write_advised_yaml(refusal.err, FILE)
    await shoal.follow(refusal, "service rm")
    await deployed(shoal)


async def test_docker_renames_a_service_with_an_anonymous_volume(shoal: Shell) -> None:
    await deployed(shoal, "db: {image: v1:1, volumes: [/d]}")
    anonymous = {"Type": "volume", "Target": "/d"}
    renamed = db(anonymous, name="pg")["Spec"]
    _, answer = await docker(shoal.live, renamed)
    assert advised_label(answer)
    await succeeds(shoal, "service rm shop_db")
    _, answer = await docker(shoal.live, renamed)
    assert "name the service `db` again" in answer["message"]
    assert "Nothing was changed" not in answer["message"]
    assert (await docker(shoal.live, db(anonymous)["Spec"]))[0] == 201
    assert shoal.live.service("db").spec.task_template.mounts[0].source.startswith("shop_db.d.")


async def test_all_writers_stop_before_a_copy(shoal: Shell) -> None:
    await deployed(shoal, f"{DB}, {DB.replace('db', 'tool')}")
    edit("data:/d", "new:/d")
    refusal = await refused(shoal)
    stop, copy, *_ = advised_commands(refusal.err)
    assert stop.endswith("compose -p shop stop db tool")
    assert "volume export shop_data --node host1 |" in copy
    assert copy.endswith("volume import shop_new --node host1 --stack shop")
    await shoal.follow(refusal, "stop")
    await imported(shoal, "shop_new")
    assert (await deployed(shoal)).keys() == {"db", "tool"}


async def test_stack_deploy_keeps_the_mode_of_a_secret_s_file(shoal: Shell) -> None:
    FILE.with_name("key").write_text("one")
    FILE.with_name("key").chmod(0o600)
    write(*WITH_SECRET)
    await deployed(shoal)
    before = shoal.live.service("db").spec
    edit("name: shop", "")
    await succeeds(shoal, "stack deploy --resolve-image never compose.yml shop")
    assert shoal.live.service("db").spec == before


@pytest.mark.parametrize(("content", "code"), [("b25l", 0), ("dHdv", 1)])
async def test_a_rollback_knows_a_secret_that_was_made_anew(shoal: Shell, content: str, code: int) -> None:
    FILE.with_name("key").write_text("one")
    write(*WITH_SECRET)
    await deployed(shoal)
    secret = shoal.live.view.by_name(Secret, "shop_key")
    await succeeds(shoal, "service rm shop_db")
    await shoal.live.store.update(lambda tx: tx.delete(Secret, secret.id))
    await shoal.live.api.put(Secret(id="anew", spec=replace(secret.spec, data=content)))
    await refused(shoal, "rollback --yes --release 1", code)
    assert shoal.live.view.count(Service) == 1 - code


async def test_the_library_is_advised_its_own_override(shoal: Shell) -> None:
    def run(client: Client) -> None:
        with pytest.raises(Conflict, match="pass allow_empty_volumes=True"):
            client.update_service("shop_db", lambda _: db()["Spec"], resolve_image=False)
        with pytest.raises(Conflict, match='"AllowEmptyVolumes": True'):
            client.deploy_stack("shop", {"Services": [db()]}, resolve_image=False)
        client.deploy_stack("shop", {"Services": [db()], "AllowEmptyVolumes": True}, resolve_image=False)

    await deployed(shoal, DB)
    await script(shoal.live, run)


async def test_all_contested_volumes_are_named(shoal: Shell) -> None:
    await deployed(shoal, f"{DB}, {RENAMED.replace('db', 'kv')}")
    line = "service create -d --no-resolve-image --mount src=shop_data,dst=/x --mount src=shop_new,dst=/y"
    refusal = await refused(shoal, f"{line} v1:1")
    assert (
        "shop_data at the same time as service shop_db, and volume shop_new at the same time as "
        "service shop_kv" in refusal.err
    )
    await succeeds(shoal, f"{line} --label {refusal.err.split()[-1]} v1:1")


async def test_a_volume_that_its_node_has_named_is_mounted_and_backed_up(shoal: Shell) -> None:
    await deployed(shoal, "web: {image: v2:1}")
    shoal.live.amend = lambda _, now: replace(
        now, container=now.container and replace(now.container, image_volumes=("shop_db.d.1",))
    )
    await docker(shoal.live, db({"Type": "volume", "Target": "/d"})["Spec"])
    await shoal.live.run(2)
    await fill(shoal, "host1", "shop_db.d.1", "shop_old")
    assert not list(mounts_left_out({"Spec": spec_json(shoal.live.service("db").spec)}))
    write("web: {image: v2:1}, kv: {image: v3:1}")
    assert "would mount (shop_old on host1)" in (await shoal("deploy --dry-run --resolve-image never")).out


@pytest.mark.parametrize(
    ("name", "removal"), [("db", "service rm shop_db"), ("db", f"{DEPLOY} --prune"), ("web", "compose down")]
)
async def test_what_only_docker_added_is_remembered(shoal: Shell, name: str, removal: str) -> None:
    await deployed(shoal, "web: {image: v2:1}")
    await docker(shoal.live, db(DATA, name=name)["Spec"])
    await shoal.live.run(10)
    await fill(shoal, "host1", "shop_data")
    await succeeds(shoal, removal)
    await shoal.live.run(60)
    _, answer = await docker(shoal.live, db(DATA | {"Source": "shop_new"}, name=name)["Spec"])
    assert "its data is in volume shop_data" in answer["message"]
    assert (await docker(shoal.live, db(DATA, name=name)["Spec"]))[0] == 201


async def test_a_replica_s_volume_has_one_writer_under_its_expanded_name(shoal: Shell) -> None:
    await deployed(shoal, "db: {image: v1:1, volumes: [/d], deploy: {replicas: 2}}")
    line = "service create -d --no-resolve-image --mount dst=/x,src=shop_db.d."
    refusal = await refused(shoal, f"{line}2 v1:1")
    assert "shop_db.d.2 at the same time as service shop_db" in refusal.err
    await succeeds(shoal, f"{line}2 --label {refusal.err.split()[-1]} v1:1", f"{line}3 --name third v1:1")
    assert (
        "shop_db.d.3 at the same time as service third"
        in (await refused(shoal, "service scale -d shop_db=3")).err
    )


@pytest.mark.parametrize("word", ["--password=plain:hush", "--password=rotated", "--key=hush", ""])
async def test_docker_brings_no_service_back_without_its_value(shoal: Shell, word: str) -> None:
    await deployed(shoal, "db: {image: v1:1, command: 'serve --password=$PW'}", PW="hush")
    await succeeds(shoal, "service rm shop_db")
    spec = db()["Spec"]
    words = spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["serve", "--password=plain:"]
    _, answer = await docker(shoal.live, spec)
    assert "`export PW=VALUE`" in answer["message"]
    assert "hush" not in answer["message"]
    if word:
        words[1] = word
    else:
        spec["Labels"] |= dict(re.findall(r"`(\S+): (\S+)`", answer["message"]))
    assert (await docker(shoal.live, spec))[0] == 201


async def test_the_bound_of_removed_specs(shoal: Shell) -> None:
    await deployed(shoal, DB)
    for name, expected in (("a", "a"), ("b", "ab"), ("c", "bc")):
        spec = db(DATA | {"Source": f"shop_{name}"}, name=name, labels={"large": "x" * (120 << 10)})["Spec"]
        assert (await docker(shoal.live, spec))[0] == 201
        await fill(shoal, "host1", "shop_a", "shop_b", "shop_c")
        await succeeds(shoal, f"service rm shop_{name}")
        assert list(shoal.live.view.get(Stack, "shop").removed_specs) == [f"shop_{each}" for each in expected]


async def test_down_without_a_record_names_what_it_deleted(shoal: Shell) -> None:
    FILE.with_name("key").write_text("one")
    write(*WITH_SECRET)
    await succeeds(shoal, "stack deploy --resolve-image never compose.yml shop")
    assert "were deleted: secret shop_key. " in (await shoal("compose -p shop down")).err
