"""A plan that changes a database's password warns that the data keeps its own, and so does its failure."""

import base64

import pytest

from cluster.objects import TaskStatus
from cluster.states import TaskState
from tests.unit.deployments.live import Json, Live, remove, service
from tests.unit.deployments.shop import db, preview

KEEPS = "the password stored in its data does not"
OLD, NEW = "POSTGRES_PASSWORD=sesame1", "POSTGRES_PASSWORD=sesame2"


@pytest.mark.parametrize(
    ("image", "path", "variable", "command"),
    [
        ("postgres:17", "/data", "POSTGRES_PASSWORD", "psql -U postgres"),
        ("postgis", "/var/lib/postgresql/data", "POSTGRES_PASSWORD", "psql -U postgres"),
        ("mariadb", "/data", "MYSQL_PASSWORD", "mariadb -u app -p"),
        ("mysql", "/data", "MYSQL_ROOT_PASSWORD", "mysql -u root -p"),
        ("rabbitmq", "/data", "RABBITMQ_DEFAULT_PASS", "rabbitmqctl change_password guest"),
    ],
)
async def test_the_plan_has_the_command(
    live: Live, image: str, path: str, variable: str, command: str
) -> None:
    await live.deploy(db(image, "MYSQL_USER=app", f"{variable}=sesame1", path=path))
    plan = await preview(live, db(image, "MYSQL_USER=app", f"{variable}=sesame2", path=path))
    assert f"`shoal exec shop_db {command}" in plan["Warnings"][0]
    assert "sesame" not in str(plan)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (db("postgres", OLD), db("postgres", OLD, "A=b")),
        (db("postgres", OLD), db("postgres")),
        (db("client", OLD), db("client", NEW)),
        (db("postgres", OLD, volume=""), db("postgres", NEW, volume="")),
        (db("postgres", OLD), db("postgres", NEW, volume="shop_other")),
        (db("mariadb", "MYSQL_PASSWORD=a"), db("mariadb", "MARIADB_PASSWORD=a")),
    ],
)
async def test_other_changes_get_no_warning(live: Live, old: Json, new: Json) -> None:
    await live.deploy(old)
    assert KEEPS not in str(await preview(live, new))


async def test_the_data_of_a_removed_stack_keeps_its_password(live: Live) -> None:
    await live.deploy(db("postgres", OLD))
    await remove(live)
    assert KEEPS not in str(await preview(live, db("postgres", OLD)))
    assert KEEPS in str(await preview(live, db("postgres", NEW)))


async def test_a_secret_counts_by_its_content(live: Live) -> None:
    def secrets(content: bytes) -> list[Json]:
        return [{"Name": "shop_key", "Data": base64.b64encode(content).decode()}]

    reference = {"SecretName": "shop_key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}}
    server = db("postgres", "POSTGRES_PASSWORD_FILE=/run/secrets/key", Secrets=[reference])
    await live.deploy(db("postgres", OLD), service("web"))
    assert KEEPS not in str(await live.deploy(server, service("web"), Secrets=secrets(b"sesame1\n")))
    release = await live.deploy(server, service("web", "crash"), Secrets=secrets(b"sesame2"))
    await live.run(30)
    release = await live.ended(release)
    assert KEEPS in release["Warnings"][0]
    assert KEEPS in release["WayOut"][0]
    assert "sesame" not in str(release)


async def test_a_failed_rollback_repeats_the_cause(live: Live) -> None:
    await live.deploy(db("postgres", OLD), service("web", "v1"))
    await live.deploy(db("postgres", NEW), service("web", "v2"))
    failed = TaskStatus(state=TaskState.FAILED)
    live.amend = lambda task, status: failed if task.spec.image == "v1" and task.running else status
    release = await live.roll_back()
    assert KEEPS in release["Warnings"][0]
    assert KEEPS in release["WayOut"][0]
    assert "`shoal rollback --stack shop --release 1` again" in release["WayOut"][2]
    live.amend = lambda _, status: status
    assert (await live.roll_back(Release=1))["Status"] == "deployed"
