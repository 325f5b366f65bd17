"""A playground with backups, and a stack of one database, for the tests of dumps."""

import json
import re
import shlex
from collections.abc import Iterator

import pytest

from cluster.engine_json import Json
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.databases import DATABASES, MONGODB, MYSQL, POSTGRES_18, Database
from tests.apps.real.project import DEPLOY, Project
from tests.apps.stack import soon
from tests.support.cluster import playground

PASSWORD, SECRET = " it's hush: $1", "/run/secrets/password"


@pytest.fixture(scope="module")
def project() -> Iterator[Project]:
    with playground(hosts=1, managers=1) as cluster:
        folder = cluster.playground.layout.directory.with_name("shop")
        folder.mkdir()
        project = Project(APPLICATIONS["django"], cluster, folder)  # only as a shell in the folder
        (folder / "password").write_text(PASSWORD)
        project.run(f"shoal backup setup {folder}/repository --passphrase-file password")
        yield project


@pytest.fixture(autouse=True)
def remove_stack(project: Project) -> Iterator[None]:
    """A stack's dump and volume would be in the backups of the next tests too."""
    yield
    if (file := project.folder / "compose.yml").exists():
        project.attempt(f"shoal stack rm --volumes --yes {json.loads(file.read_text())['name']}")


def deploy(project: Project, stack: str, service: Json) -> None:
    services = {"db": service | {"restart": "always", "secrets": ["password"]}}
    rest = {"volumes": {"data": {}}, "secrets": {"password": {"file": "password"}}}
    text = json.dumps({"name": stack, "services": services} | rest)
    (project.folder / "compose.yml").write_text(text.replace("$", "$$"))
    project.run(DEPLOY)


def run_in(project: Project, stack: str, script: str) -> str:
    command = ["shoal", "exec", f"{stack}_db", "sh", "-c", script, "sh", PASSWORD]
    return project.run(shlex.join(command)).partition("\n")[2]  # the first line repeats the command


def psql(project: Project, stack: str, sql: str, database: str = "shop") -> str:
    login = f'PGPASSWORD=$1 psql -h "$(cat /etc/hostname)" -U shop -d {shlex.quote(database)}'
    return run_in(project, stack, f"{login} -Atqc {shlex.quote(sql)}").strip()


def download_dump(project: Project, stack: str) -> None:
    (backup,) = re.findall(r"^[0-9a-z]{12}$", project.run("shoal backup now"), re.MULTILINE)
    project.run(f"shoal backup dump {backup} {stack}_db db.dump")


def with_template(project: Project) -> Json:
    """Return the keys of a PostgreSQL whose init script makes a template, as in the postgis image."""
    (project.folder / "init.sql").write_text("CREATE DATABASE template_postgis IS_TEMPLATE true;")
    return from_files(POSTGRES) | {"volumes": ["./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]}


def from_secrets(database: Database) -> Json:
    return {"x-shoal": {"secret-env": [f"{name}=password" for name in database.passwords]}}


def from_files(database: Database, **further: str) -> Json:
    return {"environment": {f"{name}_FILE": SECRET for name in database.passwords} | further}


def with_random_root(database: Database, prefix: str) -> tuple[Database, Json]:
    """The commands no longer check the password of root."""
    write, read = (
        each.replace('mariadb -uroot -e "do 1" && ', "") for each in (database.write, database.read)
    )
    variables = {f"{prefix}_RANDOM_ROOT_PASSWORD": "1", f"{prefix}_PASSWORD": PASSWORD}
    return database._replace(write=write, read=read), {"environment": variables}


POSTGRES, MARIADB = DATABASES["postgres"], DATABASES["mariadb"]
SET_UPS = {
    "postgres-18": (POSTGRES_18, from_files(POSTGRES_18)),
    "postgres-secret": (POSTGRES, from_secrets(POSTGRES)),
    "postgres-no-trust": (
        POSTGRES_18,
        from_files(POSTGRES_18, POSTGRES_INITDB_ARGS="--auth=scram-sha-256", PGHOST="nowhere"),
    ),
    "mariadb-secret": (MARIADB, from_secrets(MARIADB)),
    "mariadb-random-root": with_random_root(MARIADB, "MARIADB"),
    "mysql-file": (MYSQL, from_files(MYSQL, MYSQL_HOST="nowhere")),
    "mysql-random-root": with_random_root(MYSQL, "MYSQL"),
    "mongodb-file": (MONGODB, from_files(MONGODB)),
    "mongodb-open": (MONGODB._replace(names={}), {}),
}
"""Each has a database, and keys of its service. None has a health check."""


def deploy_with_dump(project: Project, stack: str, database: Database, keys: Json, **backup: object) -> None:
    project.cluster.load(database.image.archive())
    service = {
        "image": database.image.reference,
        "environment": database.names | keys.get("environment", {}),
        **({"command": keys["command"]} if "command" in keys else {}),
        "volumes": [f"data:{database.folder}", *keys.get("volumes", ())],
        "x-shoal": keys.get("x-shoal", {}) | {"backup": {"exclude": [database.folder], **backup}},
    }
    deploy(project, stack, service)
    soon("the database takes a write", lambda: run_in(project, stack, f"{database.write} && echo done"))
