"""One label gives a known database its dump and load commands, and is refused for any other service."""

import pytest

from cluster.databases.dumps import dump_command, load_command, refills
from cluster.databases.table import MONGODB, MYSQL, POSTGRES
from cluster.errors import InvalidArgument
from cluster.extensions.backup import AUTO_DUMP, DUMP, EXCLUDE, LOAD
from cluster.extensions.database import KIND
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.validation.combinations import check_extensions

ON = {AUTO_DUMP.label: "true"}
OLD, NEW = "/var/lib/postgresql/data", "/var/lib/postgresql"


def service(image="postgres:18", labels=ON, targets=(), **container):
    mounts = [Mount(type="volume", source=f"v{n}", target=each) for n, each in enumerate(targets)]
    task = TaskSpec(container_spec=ContainerSpec(image=image, mounts=mounts, **container))
    return ServiceSpec(name="db", labels=labels, task_template=task)


@pytest.mark.parametrize(
    ("spec", "engine"),
    [
        (service(), POSTGRES),
        (service("mariadb:11.4"), MYSQL),
        (service("mysql:9", args=["--port=3307"]), MYSQL),
        (service("mongo:8"), MONGODB),
        (service("shop_db", ON | {KIND.label: "postgres"}), POSTGRES),
    ],
)
def test_a_known_database_gets_the_tables_commands(spec, engine):
    check_extensions(spec)
    assert (dump_command(spec)[-1], load_command(spec)[-1]) == (engine.dump, engine.load)


@pytest.mark.parametrize(
    ("spec", "instead"),
    [
        (service("redis:8"), "volume"),
        (service("shop_db"), KIND.label),
        (service(args=["pg_dump", "-h", "db"]), DUMP.label),
        (service(labels=ON | {KIND.label: "none"}), DUMP.label),
        (service("bitnami/postgresql:17"), DUMP.label),
        (service(labels=ON | {LOAD.label: "psql"}), DUMP.label),
        (service(labels=ON | {DUMP.label: "pg_dump"}), DUMP.label),
    ],
)
def test_any_other_service_is_refused_with_a_way_out(spec, instead):
    with pytest.raises(InvalidArgument, match=instead):
        check_extensions(spec)


def test_an_update_to_an_unknown_image_does_not_end_the_dumps_silently():
    with pytest.raises(InvalidArgument, match=KIND.label):
        check_extensions(service("shop_db"), stored=service())


@pytest.mark.parametrize("command", ["auto", "true"])
def test_a_stored_command_keeps_its_meaning(command):
    spec = service(labels={DUMP.label: command, AUTO_DUMP.label: "false"})
    check_extensions(spec)
    assert (dump_command(spec), load_command(spec)) == ((command,), ())


@pytest.mark.parametrize(
    ("excluded", "saved", "env", "expected"),
    [
        ([OLD], ["/logs"], [], True),
        ([NEW], ["/logs"], [], True),
        ([f"{NEW}/18/docker"], [], [], True),
        (["/pg"], ["/logs"], ["PGDATA=/pg/data"], True),
        (["/logs"], [OLD], [], False),
        (["/logs"], [f"{NEW}/18/docker"], [], False),
        ([NEW], [OLD], [], False),
        ([OLD], ["/pg"], ["PGDATA=/pg/data"], False),
        ([], [], [], False),
    ],
)
def test_a_dump_refills_only_an_excluded_volume_with_the_servers_data(excluded, saved, env, expected):
    labels = ON | {EXCLUDE.label: ",".join(excluded)}
    assert refills(service(labels=labels, targets=[*excluded, *saved], env=env)) is expected
