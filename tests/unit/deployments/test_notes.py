"""A plan tells each note once, and advice for several nodes only where there are several."""

from pathlib import Path

import pytest

from cluster.objects import Node
from tests.unit.deployments.command_line import Shell

SHOP = """
name: shop
services:
  web:
    image: "${IMAGE:-v1}:1"
    restart: always
"""
NAMED, NOTE = "    container_name: front\n", "the cluster names containers itself"
UPLOADS = "    volumes: ['media:/media']\n    x-shoal: {data.shared: [/media]}\nvolumes: {media: {}}\n"


@pytest.fixture
def shoal(live, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    return Shell(live, monkeypatch, capsys)


async def told(shoal, keys, *arguments, **variables):
    Path("compose.yml").write_text(SHOP + keys)
    return (await shoal.deploy(*arguments, **variables))["Told"]


async def test_a_note_is_not_repeated_from_another_line_or_checkout(shoal, tmp_path_factory, monkeypatch):
    assert NOTE in await told(shoal, NAMED, "--dry-run")
    assert NOTE in await told(shoal, NAMED)
    monkeypatch.chdir(tmp_path_factory.mktemp("clone"))
    second = await told(shoal, f"\n\n{NAMED}", "--take-over", IMAGE="v2")
    assert NOTE not in second
    assert "not shown: see --all-notes" in second
    assert NOTE in str((await shoal.deploy("--dry-run", IMAGE="v2"))["Notes"])
    assert NOTE in await told(shoal, NAMED, "--dry-run --all-notes", IMAGE="v2")


async def test_a_note_that_the_last_good_release_lacks_is_new(shoal):
    Path("compose.yml").write_text("services: {web: {image: 'v1:1', container_name: front}}")
    await shoal.deploy()
    Path("compose.yml").write_text(
        "services: {web: {image: 'v1:1', deploy: {restart_policy: {condition: any}}}}"
    )
    (profile,) = (await shoal.deploy())["Notes"]
    assert profile.startswith("shop_web is a server")
    assert NOTE in await told(shoal, NAMED, "", 3, IMAGE="crash")
    assert NOTE in await told(shoal, NAMED, IMAGE="v2")


async def test_a_profile_is_shown_when_it_is_new_or_has_changed(shoal):
    assert "shop_web is a worker" in await told(shoal, "")
    assert "shop_web is a server" in await told(shoal, "", IMAGE="v2")  # its task has listened meanwhile
    assert "shop_web is" not in await told(shoal, "    ports: ['80:80']\n", IMAGE="v3")
    assert "is a server" in (await shoal("service explain shop_web")).out
    assert "shop_web is a worker" in await told(shoal, "    x-shoal: {role: worker}\n", IMAGE="v3")


async def test_a_loss_is_told_every_time(shoal):
    Path("app.conf").write_text("a")
    for _ in range(2):
        assert "changes are lost when the task ends" in await told(
            shoal, "    volumes: ['./app.conf:/app.conf']\n"
        )


async def test_advice_for_several_nodes_comes_once_with_the_second_node(shoal, live):
    second = live.view.get(Node, "host2")
    await live.store.batch(
        [lambda tx, id=each.id: tx.delete(Node, id) for each in live.view.all(Node) if each.id != "host1"]
    )
    keys = "    deploy: {replicas: 3}\n" + UPLOADS
    assert "one node" not in await told(shoal, keys)
    assert "one node" not in (await shoal("status")).out
    await live.api.put(Node(id=second.id, description=second.description, status=second.status))
    assert "all tasks of web (3 replicas) run on one node" in await told(shoal, keys)
    assert "one node" not in await told(shoal, keys)
    assert "all 3 replicas of shop_web are kept on one node" in (await shoal("status")).out
    assert "all 4 replicas" in (await shoal("service scale -d shop_web=4")).err
    assert "all 5 replicas" in (await shoal("compose scale web=5")).err
