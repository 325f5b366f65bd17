"""Each old form becomes today's. tests/stored does the same with what the released versions wrote."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.api.stacks import marks
from cluster.errors import Unavailable
from cluster.extensions.http import acme_secret
from cluster.objects import (
    AcmeAccount,
    AuditRecord,
    Cluster,
    Config,
    JobProblem,
    JobStatus,
    Secret,
    Service,
    Stack,
    StackExpiry,
    Task,
    TaskStatus,
    UpdateStatus,
    Variables,
)
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from cluster.objects.notifications import Channel, Told
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.stack import Defaults
from cluster.rbac import DIRECTORY
from cluster.spec import ConfigSpec, ContainerSpec, SecretSpec, ServiceSpec, TaskSpec
from cluster.states import TaskReason, UpdateState
from cluster.values.logins import login_for
from cluster.values.stack_label import DEFAULTS, STACK
from manager.migrations.chain import migrate, migrated
from manager.migrations.sentences import without_output
from manager.store import Store, Transaction, View
from manager.store.entry import MAX_CHANGES, UnknownSchema, decode_object, encode_object
from manager.task_versions import dirty
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer

PRIVILEGED = {"shoal.container.privileged": "true", "shoal.container.shm-size": "1m"}
HARMLESS = {"shoal.container.shm-size": "1m"}


def state(*objects, format=PREVIOUS_FORMAT, **cluster) -> View:
    tx = Transaction(View.empty())
    for each in (Cluster(id="c", format=int(format), **cluster), *objects):
        tx.create(each)
    return tx.commit(1, 0)[0]


def service(name="web", labels=None, **fields) -> Service:
    template = TaskSpec(container_spec=ContainerSpec(image="registry.example/web"))
    return Service(id=name, spec=ServiceSpec(name=name, labels=labels, task_template=template), **fields)


def privileged(name: str) -> tuple[Service, Task]:
    web = service(name, PRIVILEGED)
    task = Task(
        id=name, service_id=name, service_labels=PRIVILEGED, spec=web.spec.task_template, spec_version=1
    )
    return replace(web, previous_spec=web.spec), task


def project_config(stack: str, **labels: str) -> Config:
    named = {f"project.{key}": value for key, value in labels.items()}
    return Config(id=stack, spec=ConfigSpec(name=f"{stack}_shoal.project", labels={STACK: stack, **named}))


@pytest.mark.parametrize("format", range(NEWEST_FORMAT + 1))
def test_only_the_previous_format_waits_for_finalize(format):
    expected = PREVIOUS_FORMAT if format == PREVIOUS_FORMAT else NEWEST_FORMAT
    assert migrated(state(format=format)).cluster().format == expected


def test_a_newer_format_is_not_read():
    with pytest.raises(UnknownSchema):
        decode_object(Cluster.kind, encode_object(Cluster(id="c", format=NEWEST_FORMAT + 1)))


def test_the_first_format_s_privileges_are_removed_and_reported():
    view = migrated(state(*privileged("web"), format=0))
    web, task = view.get(Service, "web"), view.get(Task, "web")
    assert [web.spec.labels, web.previous_spec.labels, task.service_labels] == [HARMLESS] * 3
    assert not dirty(web, task, None)
    (record,) = view.all(AuditRecord)
    assert record.name == "web"
    assert "shoal.container.privileged" in record.differences[-1]


def test_the_second_format_s_privileges_stay():
    view = migrated(state(*privileged("web"), AuditRecord(id="a"), format=0))
    assert view.get(Service, "web").spec.labels == PRIVILEGED


@pytest.mark.parametrize("failure", ["lost", "unknown"])
async def test_a_migration_goes_on_after_each_write_and_then_writes_no_more(failure):
    """Its first report is an audit record, which must not make the rest look like the second format."""
    store, objects = Store(ManualClock(), random.Random(1)), [Cluster(id="c")]
    objects += (each for n in range(MAX_CHANGES) for each in privileged(f"web{n}"))
    proposer = LocalProposer(store)
    await store.batch([lambda tx, each=each: tx.create(each) for each in objects])
    stored = proposer.entries
    proposer = LocalProposer(store, fail=lambda number: failure if number % 2 else None)
    proposer.entries, attempts = stored, 0
    while store.view().cluster().format != NEWEST_FORMAT:
        attempts += 1
        try:
            await migrate(store)
        except Unavailable:
            continue
    assert attempts > 2
    assert [each.spec.labels for each in store.view().all(Service)] == [HARMLESS] * MAX_CHANGES
    assert store.view().count(AuditRecord) == MAX_CHANGES
    index = proposer.index
    await migrate(store)
    assert proposer.index == index


def test_a_stack_s_records_become_one_object():
    view = migrated(
        state(
            service("shop_web", {STACK: "shop", DEFAULTS: "safe"}),
            service("plain_web", {STACK: "plain"}),
            project_config("shop", marks="remote:1", origin="the folder shop", environment="staging"),
            project_config("gone", left="db=postgres"),
            Variables(id="shop", values={"A": "1"}, marks=("remote:1", "folder:2")),
            StackExpiry(id="shop", at=5, volumes=True),
            format=4,
        )
    )
    shop = view.get(Stack, "shop")
    assert (shop.defaults, shop.environment, shop.variables) == (Defaults.SAFE, "staging", {"A": "1"})
    assert shop.project == ProjectIdentity(marks=("remote:1", "folder:2"), origin="the folder shop")
    assert (shop.expiry.at, shop.expiry.volumes) == (5, True)
    assert view.get(Stack, "gone").project.removed_services == {"db": "postgres"}
    assert view.get(Stack, "plain") is None
    assert [view.count(kind) for kind in (Config, Variables, StackExpiry)] == [0, 0, 0]


def test_variables_beside_a_stored_stack_are_kept():
    view = migrated(state(Stack(id="shop", variables={"A": "1"}), Variables(id="shop", values={"B": "2"})))
    assert view.get(Stack, "shop").variables == {"A": "1", "B": "2"}


def test_an_origin_loses_its_token():
    project = ProjectIdentity(marks=("remote:1",), origin="the repository host/shop.git?token=x/web")
    assert migrated(state(Stack(id="shop", project=project))).get(Stack, "shop").project == ProjectIdentity(
        marks=("remote:1", marks.mark(marks.REMOTE, "host/shop/web")), origin="the repository host/shop/web"
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"message": "finished before it was healthy"}, {"reason": TaskReason.NEVER_HEALTHY}),
        ({"message": "its machine stops"}, {"reason": TaskReason.MACHINE_STOPS}),
        ({"error": "task: non-zero exit (3)"}, {"reason": TaskReason.EXIT_CODE}),
        ({"error": "task: non-zero exit (137): out of memory"}, {"reason": TaskReason.OUT_OF_MEMORY}),
        ({"error": "No such image: web"}, {"reason": TaskReason.NO_IMAGE}),
        ({"error": "port 80/tcp is in use by nginx"}, {"reason": TaskReason.PORT_IN_USE}),
        ({"error": "No such image: web", "reason": "its-own"}, {}),
        ({"error": "bind source path does not exist: /srv"}, {"missing_path": "/srv"}),
        ({"error": 'unhealthy; it wrote "pw"'}, {"error": "unhealthy", "quote": 'it wrote "pw"'}),
        ({"error": "stop: hook x -p pw: exit code 1: no"}, {"error": "stop: hook: exit code 1"}),
    ],
)
def test_a_task_s_sentences_become_fields(old, new):
    view = migrated(state(Task(id="t", status=TaskStatus(**old), stopped_because="not replaced: none")))
    task = view.get(Task, "t")
    assert task.status == TaskStatus(**{"quote": task.status.quote, **old, **new})
    assert ("pw" in task.status.quote) == ("pw" in str(old))
    assert task.not_replaced
    assert migrated(view).get(Task, "t") == task


def test_the_sentences_of_services_and_channels_become_fields_without_output():
    update = UpdateStatus(state=UpdateState.ROLLBACK_STARTED, message='update rolled back; it wrote "pw"')
    job = JobStatus(missed=JobProblem(cause="the run before it had not ended"))
    channel = Channel(
        name="ops", type="webhook", url="", told=(Told(key="k", text='it failed; it wrote "pw"'),)
    )
    view = migrated(state(service(update_status=update, job_status=job), channels=(channel,)))
    web = view.get(Service, "web")
    assert (web.update_status.automatic, web.job_status.missed.overlap) == (True, True)
    assert "pw" not in web.update_status.message + view.cluster().channels[0].told[0].text


@given(st.text(min_size=1), st.integers(-1, 255))
def test_nothing_that_a_program_printed_changes_what_is_left(printed, code):
    assert without_output(f'it failed; it wrote "{printed}"') == "it failed."
    for failure in (f"exit code {code}", f"its command exited with code {code}"):
        assert without_output(f"{failure}: {printed}") == f"{failure}."


def test_a_login_goes_only_to_the_registry_that_it_was_stored_for():
    unbound = "eyJ1c2VybmFtZSI6ImEiLCJwYXNzd29yZCI6ImIifQ=="
    login = migrated(state(service(registry_auth=unbound))).get(Service, "web").registry_auth
    assert login_for(login, "registry.example/other")
    assert not login_for(login, "elsewhere.example/web")


def test_an_unlabelled_certificate_counts_as_issued_by_an_unknown_authority():
    names = (acme_secret("shop.example"), "password")
    secrets = [Secret(id=name, spec=SecretSpec(name=name)) for name in names]
    view = migrated(state(*secrets, acme=AcmeAccount(directory="https://ca.example")))
    assert [view.get(Secret, name).spec.labels for name in names] == [{DIRECTORY: ""}, None]
