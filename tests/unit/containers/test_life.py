"""Standalone containers from create to rm, with restarts and daemons that come and go."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.seams import SECOND
from netplane.model import Attachment
from tests.fakes.clock import settle
from tests.unit.containers.conftest import Node
from worker.containers.record import record_of
from worker.containers.request import CreateRequest, HostConfig, RestartPolicy, UpdateRequest
from worker.endpoints import EndpointSettings
from worker.images.errors import NoSuchImage
from worker.model.container import ContainerConfig, ContainerStatus


async def test_a_life(node: Node) -> None:
    id, warnings = await node.containers.create("web", CreateRequest(image="busybox"))
    assert warnings == []
    assert node.state("web").status is ContainerStatus.CREATED
    assert await node.containers.start("web")
    assert not await node.containers.start(id[:5])
    assert id in node.network.sandboxes()
    with pytest.raises(Conflict, match="container is running"):
        await node.containers.remove("web")
    assert await node.containers.stop("web", 0)
    assert not await node.containers.stop("web", 0)
    assert id not in node.network.sandboxes()
    await node.containers.remove("web")
    with pytest.raises(NotFound, match="No such container"):
        node.state("web")


async def test_names(node: Node) -> None:
    request = CreateRequest(image="busybox")
    await node.containers.create("/one", request)
    with pytest.raises(Conflict, match='The container name "/one" is already in use'):
        await node.containers.create("one", request)
    for bad in ("-x", "a b", "x", "ä1"):
        with pytest.raises(InvalidArgument, match="Invalid container name"):
            await node.containers.create(bad, request)
    made = [(await node.containers.create("", request))[0] for _ in range(30)]
    assert len({node.containers.find(id)[0].name for id in made}) == 30
    await node.containers.rename("one", "two")
    with pytest.raises(NotFound):
        node.state("one")
    with pytest.raises(InvalidArgument):
        await node.containers.rename("two", "two")


async def test_what_can_not_be_made_leaves_nothing(node: Node) -> None:
    with pytest.raises(NoSuchImage):
        await node.containers.create("web", CreateRequest(image="nothing"))
    bad = HostConfig(binds=["data:/data"], security_opt=["no-such-option=1"])
    with pytest.raises(InvalidArgument, match="security-opt"):
        await node.containers.create("web", CreateRequest(image="busybox", host_config=bad))
    assert not node.engine.volumes.users("data")
    assert node.names() == []
    await node.containers.create("web", CreateRequest(image="busybox"))  # its name is free


async def test_a_start_that_fails(node: Node) -> None:
    with pytest.raises(InvalidArgument, match="executable file not found"):
        await node.run("web", "no-such-command")
    assert node.state("web").exit_code == 127
    assert node.network.sandboxes() == {}
    with pytest.raises(InvalidArgument):
        await node.run("gone", "no-such-command", auto_remove=True)
    assert node.names() == ["web"]


async def test_a_container_that_removes_itself(node: Node) -> None:
    waiting = None
    id = await node.run("brief", "sleep", "5", auto_remove=True, binds=["/anonymous"])
    waiting = asyncio.ensure_future(node.containers.wait(id, "removed"))
    assert len(node.engine.volumes.all()) == 1
    await node.clock.advance(6 * SECOND)
    assert (await waiting).exit_code == 0
    assert node.names() == []
    assert node.engine.volumes.all() == []


async def test_restart_keeps_what_removes_itself(node: Node) -> None:
    id = await node.run("web", "sleep", "1000", auto_remove=True)
    await node.containers.restart("web", 0)
    await settle()
    assert node.state(id).running


@pytest.mark.parametrize("condition", ["not-running", "next-exit", "removed"])
async def test_waiting(node: Node, condition: str) -> None:
    id = await node.run("web", "sleep", "5")
    waiting = asyncio.ensure_future(node.containers.wait(id, condition))
    await node.clock.advance(4 * SECOND)
    assert not waiting.done()
    await node.clock.advance(2 * SECOND)
    assert waiting.done() is (condition != "removed")
    await node.containers.remove("web")
    assert (await waiting).exit_code == 0


async def test_waiting_for_the_exit_of_what_has_not_started(node: Node) -> None:
    id, _ = await node.containers.create("web", CreateRequest(image="busybox", cmd=["sh", "-c", "exit 4"]))
    assert (await node.containers.wait(id, "not-running")).exit_code == 0
    waiting = asyncio.ensure_future(node.containers.wait(id, "next-exit"))
    await settle()
    await node.containers.start(id)
    assert (await waiting).exit_code == 4


async def test_the_next_exit_comes_after_the_next_start(node: Node) -> None:
    id = await node.run("web", "sleep", "5")
    await node.clock.advance(6 * SECOND)
    assert not node.state(id).running
    waiting = asyncio.ensure_future(node.containers.wait(id, "next-exit"))
    await settle()
    await node.containers.start(id)
    await settle()
    assert not waiting.done()
    await node.clock.advance(6 * SECOND)
    assert (await waiting).exit_code == 0


async def test_changes_that_a_killed_daemon_did_half_of(node: Node) -> None:
    """The container's record and its network's are two files: one of them may lack the change."""
    id = await node.run("web", "sleep", "1000")
    await node.end()
    await node.runtime.reconfigure(replace(node.runtime.get(id)[0], name="shop"))
    await node.network.attach(id, Attachment("back-id"))
    await node.network.detach(id, "bridge-id")
    await node.reborn()
    (place,) = node.network.specs()[id].attachments
    assert place.names == ("shop",)
    await node.containers.connect("shop", "back", EndpointSettings())
    await node.containers.disconnect("shop", "bridge", force=False)
    assert node.network.sandboxes()[id].addresses.keys() == {"back-id"}
    record = record_of(node.runtime.get(id)[0])
    assert record is not None
    assert record.endpoints.keys() == {"back-id"}


async def test_one_that_does_not_run_gets_other_settings_in_its_network(node: Node) -> None:
    id = await node.run("web", "sleep", "1000")
    await node.containers.connect(id, "back", EndpointSettings())
    await node.containers.stop(id, 0)
    await node.containers.connect(id, "back", EndpointSettings(aliases=("w",)))
    record = record_of(node.runtime.get(id)[0])
    assert record is not None
    assert {name: place.aliases for name, place in record.endpoints.items()} == {
        "bridge": None,
        "back-id": ("w",),
    }


async def test_changes_at_once_keep_each_other(node: Node) -> None:
    """Each is written with what the others have written while it waited for its turn."""
    id = await node.run("web", "sleep", "1000", policy="always")
    async with node.containers._locks[id]:
        changes = [
            asyncio.ensure_future(change)
            for change in (
                node.containers.connect("web", "back", EndpointSettings()),
                node.containers.update("web", UpdateRequest(memory=128 << 20)),
                node.containers.disconnect("web", "bridge", force=False),
                node.containers.stop("web", 0),
            )
        ]
        await settle()
    await asyncio.gather(*changes)
    record = record_of(node.runtime.get(id)[0])
    assert record is not None
    assert (list(record.endpoints), record.host.memory, record.stopped_by_user) == (
        ["back-id"],
        128 << 20,
        True,
    )


async def test_updates(node: Node) -> None:
    await node.run("web", "sleep", "1000", memory=64 << 20)
    await node.containers.update("web", UpdateRequest(memory=128 << 20, pids_limit=9))
    limits = node.containers.find("web")[0].resources
    assert (limits.memory, limits.memory_swap, limits.pids) == (128 << 20, 256 << 20, 9)
    with pytest.raises(InvalidArgument, match="Minimum memory limit"):
        await node.containers.update("web", UpdateRequest(memory=1))


async def test_an_update_changes_what_it_names_only(node: Node) -> None:
    id = await node.run("web", "sleep", "1000", policy="always", memory=64 << 20, pids_limit=7)
    # The docker command always sends a policy; without a name when the user named none.
    await node.containers.update("web", UpdateRequest(cpu_shares=512, restart_policy=RestartPolicy(name="")))
    record = record_of(node.runtime.get(id)[0])
    assert record is not None
    assert record.host.restart_policy.name == "always"
    assert (record.host.memory, record.host.pids_limit, record.host.cpu_shares) == (64 << 20, 7, 512)


async def test_a_tasks_container_is_its_services(node: Node) -> None:
    config = ContainerConfig(id="e" * 64, name="web.1", args=("sleep", "1000"), layers=())
    await node.runtime.create(config)
    with pytest.raises(Conflict, match="started and changed by its service only"):
        await node.containers.start("web.1")
    await node.runtime.start_container(config.id)
    await node.containers.restart("web.1", 0)
    assert not node.state("web.1").running
    await settle()
    assert config.id not in node.containers._locks  # one for each task that ever ended here would stay


async def test_the_daemon_may_stop_while_it_clears_up_after_a_container(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    id = await node.run("web", "sleep", "1000")
    stopped, removed = asyncio.Event(), []

    async def slowly(id: str) -> None:
        await stopped.wait()
        removed.append(id)

    monkeypatch.setattr(node.network, "remove_sandbox", slowly)
    clearing = asyncio.create_task(node.runtime.before_exit(node.runtime.get(id)[0]))
    await settle()
    await node.end()
    stopped.set()
    await clearing
    assert removed == [id]
