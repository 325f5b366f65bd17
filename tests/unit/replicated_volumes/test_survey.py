"""The managers say which volumes a backup takes, and why it lacks others."""

from msgspec.structs import replace

from cluster.objects import ReplicatedVolume, Service
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.states import NodeState
from manager.replicated_volumes.survey import survey
from manager.store import Transaction, View
from tests.unit.replicated_volumes.volumes import node


def using(name, source, exclude=""):
    container = ContainerSpec(mounts=[Mount(type="volume", source=source, target="/data")])
    labels = {"shoal.backup.exclude": exclude} if exclude else {}
    return Service(
        id=name, spec=ServiceSpec(name=name, labels=labels, task_template=TaskSpec(container_spec=container))
    )


def having(made, *names, **fields):
    return replace(
        made, description=replace(made.description, local_volumes=dict.fromkeys(names, 1), **fields)
    )


def surveyed(*objects):
    view = Transaction(View.empty())
    for each in objects:
        view.create(each)
    return {(each.name, each.hostname): each for each in survey(view).volumes}


def test_a_backup_takes_what_services_use_or_used_and_fails_for_a_node_that_is_down():
    found = surveyed(
        having(node("a"), "db", "earlier", "unused", used_volumes={"earlier": 1}),
        having(node("b", NodeState.DOWN), "db"),
        ReplicatedVolume(id="files", node_id="a"),
        using("web", "db"),
    )
    assert {key: each.problem for key, each in found.items()} == {
        ("db", "a"): "",
        ("earlier", "a"): "",
        ("db", "b"): "its node is down",
        ("files", "a"): "",
    }


def test_a_volume_is_left_out_only_if_all_its_services_say_so():
    found = surveyed(
        having(node("a"), "cache", "db"),
        using("one", "cache", "/data/"),
        using("two", "db", "/data"),
        using("three", "db"),
    )
    assert [name for (name, _), each in found.items() if each.left_out] == ["cache"]
