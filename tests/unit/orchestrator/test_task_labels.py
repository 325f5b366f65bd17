"""A task carries the labels of its service that something reads from it, and short ones."""

import base64
import random

import msgspec
import pytest

from cluster.objects import Config, Node, Secret, Service, StoreObject, Task
from cluster.spec import (
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    DriverConfig,
    Mount,
    SecretReference,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
)
from cluster.template import Fields, expand
from cluster.values.stack_label import STACK
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.snapshot import TaskFactory
from manager.orchestrator.task_labels import SPARE
from manager.store import Store, Transaction, View
from manager.task_versions import dirty
from tests.fakes.clock import ManualClock

LONG = {"one": "1" * 50_000, "other.one": "2" * 50_000}
GOLANG = DriverConfig(name="golang")


def service_of(labels: dict[str, str], **container: object) -> Service:
    template = TaskSpec(container_spec=ContainerSpec(image="nginx", **container))
    return Service(id="web", spec=ServiceSpec(name="web", labels=labels, task_template=template))


def task_of(service: Service, *others: StoreObject) -> Task:
    """Return the task that the orchestrator makes."""
    tx = Transaction(View.empty())
    for obj in (*others, service):
        tx.create(obj)
    view, _ = tx.commit(1, 0)
    clock = ManualClock()
    ((create,),) = Orchestrator(Store(clock), clock, random.Random(1)).decide(view, service.id).steps
    return create.task


def test_a_long_label_is_not_stored_with_each_task() -> None:
    task = task_of(service_of({**LONG, "shoal.unknown": "3" * 50_000, "tier": "web"}))
    assert task.service_labels == {"tier": "web"}
    assert len(msgspec.msgpack.encode(task)) < SPARE


def test_of_many_short_labels_the_shortest_are_kept() -> None:
    labels = {f"k{number:04}": "v" * 11 for number in range(1000)} | {"tier": "web"}
    kept = task_of(service_of(labels)).service_labels
    assert kept["tier"] == "web"
    assert SPARE - 16 < sum(map(len, (*kept, *kept.values()))) <= SPARE


def test_what_shoal_reads_from_tasks_is_kept_whatever_else_there_is() -> None:
    own = {
        STACK: "shop",
        "shoal.container.shm-size": "1g",
        "shoal.depends-on": "db",
        "shoal.http.host": "shop.test",
        "shoal.min-running": "1",
        "shoal.move": "live",
        "shoal.priority": "5",
        "shoal.publish": "eth0",
        "shoal.publish.80/tcp": "eth1",
        "shoal.ready.http": "80/",
    }
    service = service_of({f"{number:04}": "" for number in range(1000)} | own)
    task = task_of(service)
    assert own.items() <= task.service_labels.items()
    assert len(task.service_labels) < len(service.spec.labels)
    assert not dirty(service, msgspec.structs.replace(task, spec_version=0), Node(id="n"))


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ("{{.Task.Slot}}-{{.Service.Name}}", ()),
        ("{{.Service.Labels.one}}", ("one",)),
        ('{{index .Service.Labels "other.one" | len}}', ("other.one",)),
        ("{{if eq 1 2}}a{{else if (len $.Service.Labels.one)}}b{{end}}", ("one",)),
        ("{{with $n := .Node}}{{$n.ID}}{{$.Service.Labels.one}}{{end}}", ("one",)),
        ("{{range $key, $value := .Service.Labels}}{{$key}}{{end}}", LONG),
        ('{{index .Service.Labels (print "o" "ne")}}', LONG),
        ('{{"one" | index .Service.Labels}}', LONG),
        ("{{with .Service}}{{.Labels.one}}{{end}}", LONG),
        ("{{$all := $}}{{$all.Service.Labels.one}}", LONG),
        ("{{(.Service).Labels.one}}", LONG),
        ("{{with .}}{{len .Service.Labels.one}}{{end}}", LONG),
    ],
)
def test_a_template_finds_the_labels_that_it_names(text: str, kept: tuple[str, ...]) -> None:
    for container in ({"env": [f"A={text}"]}, {"mounts": [Mount(source=text, target="/data")]}):
        labels = task_of(service_of(LONG, **container)).service_labels
        assert set(labels) == set(kept)
        assert expand(text, Fields(service_labels=labels)) == expand(text, Fields(service_labels=LONG))


@pytest.mark.parametrize(("templating", "kept"), [(GOLANG, {"one"}), (None, set())])
def test_so_does_a_template_in_a_secret_or_config(templating: DriverConfig | None, kept: set[str]) -> None:
    data = base64.b64encode(b'{{env "A"}} {{.Service.Labels.one}} \xff').decode()
    secret = Secret(id="s", spec=SecretSpec(name="s", data=data, templating=templating))
    config = Config(id="c", spec=ConfigSpec(name="c", data=data, templating=templating))
    with_secret = service_of(LONG, secrets=[SecretReference(secret_id="s")])
    with_config = service_of(LONG, configs=[ConfigReference(config_id="c")])
    assert set(task_of(with_secret, secret).service_labels) == kept
    assert set(task_of(with_config, config).service_labels) == kept


def test_a_secret_that_cannot_be_looked_at_may_read_any_label() -> None:
    service = service_of(LONG, secrets=[SecretReference(secret_id="s")])
    assert TaskFactory(random.Random(1)).new_task(service, 0).service_labels == LONG
