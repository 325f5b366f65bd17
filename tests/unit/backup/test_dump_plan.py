"""A restore loads a dump only where it can tell that no data is replaced, and names every other one."""

import shlex
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.extensions.backup import AUTO_DUMP, EXCLUDE, LOAD
from cluster.objects import Service
from cluster.objects.restore import RestoreStep, StepKind
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.values.stack_label import STACK
from manager.backup.manifest import Missing, VolumePart
from manager.backup.rehearsal import may_be_login
from manager.restores.ordering import too_early
from manager.restores.planning.dump_steps import NotLoaded, dump_steps, volumes_to_fill
from manager.store import Transaction, View
from shoal.backup.dumps import CommandFailed
from shoal.backup.psql_errors import LoadErrors, StatementsFailed
from shoal.backup.psql_staging import LOADED
from shoal.backup.restoring.dump_loader import DumpLoader, _Empty, _load_command_advice
from shoal.backup.restoring.plan import concerns_stack
from tests.support.advice import advised_commands
from tests.unit.backup.dump_manifests import NOTHING, backup

LABELS = {LOAD.label: "psql", EXCLUDE.label: "/data"}


def spec(labels=LABELS, mode=None, **mount):
    mounts = [{"Type": "volume", "Source": "data", "Target": "/data/"} | mount]
    return {
        "Name": "db",
        "Labels": labels,
        "Mode": mode or {"Replicated": {"Replicas": 1}},
        "TaskTemplate": {"ContainerSpec": {"Mounts": mounts}},
    }


def test_the_excluded_volumes_of_a_single_replica_are_those_to_fill():
    replicated = {"DriverConfig": {"Name": "shoal", "Options": {"copies": "2"}}}
    assert volumes_to_fill(spec()) == volumes_to_fill(spec(VolumeOptions=replicated)) == ["data"]


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        (spec({EXCLUDE.label: "/data"}), "no load command"),
        (spec(mode={"Replicated": {"Replicas": 2}}), "one replica"),
        (spec(mode={"Global": {}}), "one replica"),
        (spec(Target="/other"), "excluded from backups, and the service has none"),
        (spec(Type="bind"), "can't tell"),
        (spec(Source="data-{{.Node.ID}}"), "can't tell"),
        (spec(VolumeOptions={"DriverConfig": {"Options": {"type": "nfs"}}}), "can't tell"),
    ],
)
def test_any_other_service_gets_no_dump(given, reason):
    with pytest.raises(NotLoaded, match=reason):
        volumes_to_fill(given)


def test_a_dump_is_needless_only_if_the_backup_has_the_volumes():
    mounts = [
        Mount(type="volume", source="data", target="/data"),
        Mount(type="volume", source="db.extra.{{.Task.Slot}}", target="/extra"),
        Mount(type="bind", source="/srv/scripts", target="/scripts"),
    ]
    state, task = Transaction(View.empty()), TaskSpec(container_spec=ContainerSpec(mounts=mounts))
    state.create(Service(id="db", spec=ServiceSpec(name="db", task_template=task)))

    def is_needed(*names, failed=()):
        parts = tuple(VolumePart(name=each, kind="local", node="a", time=1, stored=NOTHING) for each in names)
        return any(dump_steps([replace(backup("b", "db", failed=failed), volumes=parts)], state, None))

    assert not is_needed("data", "db.extra.1")
    assert is_needed("db.extra.1")
    assert is_needed("data", "db.extra.1", failed=(Missing("local data b", "", ""),))


async def test_a_failed_load_quotes_its_command_and_what_that_wrote():
    loader = DumpLoader(Mock(), None, print)
    loader._found["db"] = _Empty({"Spec": spec()}, frozenset(), "")
    loader._load = AsyncMock(side_effect=CommandFailed("code 2", "psql: no such database"))
    with pytest.raises(CommandFailed) as failure:
        await loader.take(RestoreStep(kind=StepKind.DUMP, name="db"), backup("b", "db"), None)
    for words in ("no such database", "make sure that the database is empty", "`shoal backup load db FILE`"):
        assert words in failure.value.quote
    assert "psql" not in str(failure.value)


def test_only_credentials_count_as_changed_passwords():
    assert all(map(may_be_login, ("DB_PASSWORD=a", "POSTGRES_USER=a", "URL=postgres://app:a@db/app")))
    assert not any(map(may_be_login, ("V=2", "URL=http://web:80", "MAIL=ann@example.com")))


def test_a_stacks_restore_names_only_the_missing_images_that_it_runs():
    state = Transaction(View.empty())
    task = TaskSpec(container_spec=ContainerSpec(image="redis:7"))
    state.create(Service(id="a", spec=ServiceSpec(name="a", labels={STACK: "shop"}, task_template=task)))
    missing = Missing("image redis:7", "", "")
    assert [concerns_stack(missing, state, stack) for stack in ("shop", "notes")] == [True, False]
    assert concerns_stack(Missing("node:n", "", ""), state, "notes")


def test_a_stack_waits_for_its_dump_which_may_be_an_earlier_backups():
    state = Transaction(View.empty())
    for name, labels in {"db": LABELS, "cache": {}, "web": {}}.items():
        state.create(Service(id=name, spec=ServiceSpec(name=name, labels={STACK: "shop"} | labels)))
    backups = [backup("new", "cache", failed=(Missing("dump:db", "", ""),)), backup("old", "db", "cache")]
    assert [(s.kind, s.name, s.backup, s.services) for s in dump_steps(backups, state, None)] == [
        ("dump", "cache", "new", ()),
        ("empty", "db", "old", ("db",)),
        ("dump", "db", "old", ("cache", "web")),
    ]
    assert not list(dump_steps(backups, state, "other"))


def test_a_load_waits_for_all_other_steps_but_a_notice_does_not():
    steps = [RestoreStep(kind=kind, name="db") for kind in (StepKind.VOLUME, StepKind.EMPTY, StepKind.DUMP)]
    steps.append(RestoreStep(kind=StepKind.DUMP, name="cache"))
    assert [too_early(each, steps) for each in steps] == [False, True, True, False]
    steps[0] = replace(steps[0], done=True)
    assert [too_early(each, steps) for each in steps] == [False, False, True, False]


@pytest.mark.parametrize("prefix", [b"", b"psql:<stdin>:12: "])
@pytest.mark.parametrize("size", [1, 4096])
def test_only_harmful_errors_of_psql_fail_a_load(prefix, size):
    errors = LoadErrors()

    def feed(*messages):
        output = b"\n".join(prefix + b"ERROR:  " + each for each in messages)
        for start in range(0, len(output), size):
            errors.feed(output[start : start + size])

    feed(b'role "postgres" already exists', b'database "a" already exists', b"current user cannot be dropped")
    errors.check()
    feed(b'relation "users" already exists', b"duplicate key value")
    with pytest.raises(StatementsFailed, match="2 of the dump's SQL statements") as failure:
        errors.check()
    assert "duplicate key" in failure.value.quote


@pytest.mark.parametrize("severity", ["FEHLER", "ОШИБКА", "ERROR"])
def test_errors_are_told_apart_in_any_language(severity):
    errors = LoadErrors()
    errors.feed(b"WARNUNG:  01007: translated\nORT:  restrict_and_check_grant, aclchk.c:330\n")
    errors.check()
    errors.feed(f"{severity}:  42710: translated\nORT:  DefineEnum, typecmds.c:1180\n".encode())
    errors.feed(f"{severity}:  translated, without a code\n".encode())
    with pytest.raises(StatementsFailed, match="2 of the dump's SQL statements"):
        errors.check()


def test_an_error_after_the_swap_is_only_a_warning():
    errors = LoadErrors()
    errors.feed(b"INFO:  00000: %b\nERROR:  55006: the old database is in use\n" % LOADED)
    errors.check()
    assert "the old database is in use" in "".join(errors.notes)


def test_a_volume_of_an_earlier_backup_needs_no_dump():
    state, mount = Transaction(View.empty()), Mount(type="volume", source="data", target="/data")
    task = TaskSpec(container_spec=ContainerSpec(mounts=[mount]))
    state.create(Service(id="db", spec=ServiceSpec(name="db", task_template=task)))
    part = VolumePart(name="data", kind="local", node="a", time=1, stored=NOTHING)
    new = backup("new", failed=(Missing(part.key, "", ""), Missing("dump:db", "", "")))
    assert [(step.is_lacking, step.services) for step in dump_steps([new], state, None)] == [(True, ("db",))]
    assert not list(dump_steps([new, replace(backup("old", "db"), volumes=(part,))], state, None))


TABLE_EXISTS, NO_EXTENSION = b"ERROR:  42P07: translated\n", b"ERROR:  0A000: translated\n"


def advised_load(labels, printed):
    errors = LoadErrors()
    errors.feed(printed)
    with pytest.raises(StatementsFailed) as failure:
        errors.check()
    commands = advised_commands(_load_command_advice(spec(labels), failure.value))
    return shlex.split(commands[0])[-2] if commands else None


def test_the_advice_after_a_failed_load_does_not_loop():
    advised = advised_load({LOAD.label: "psql -U photos"}, TABLE_EXISTS)
    assert advised
    assert advised_load({LOAD.label: advised}, TABLE_EXISTS) is None


def test_another_load_command_is_advised_only_where_it_can_help():
    assert "dropdb" in advised_load({LOAD.label: "psql"}, TABLE_EXISTS)
    assert advised_load({LOAD.label: "psql"}, NO_EXTENSION + TABLE_EXISTS) is None
    assert advised_load({AUTO_DUMP.label: "true"}, TABLE_EXISTS) is None
