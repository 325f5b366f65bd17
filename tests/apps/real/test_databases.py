"""The table's commands work on real servers, under `shoal deploy` and its backups."""

import json
import shlex
from collections.abc import Iterator

import pytest

from cluster.databases.table import MARIADB_TOOLS, POSTGRES_TOOLS, Tools
from cluster.engine_json import Json
from tests.apps.real import images
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.databases import DATABASES
from tests.apps.real.project import DEPLOY, Project
from tests.support.cluster import playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]

PASSWORD, SECRET = "hush hush $1", "/run/secrets/password"


@pytest.fixture(scope="module")
def project() -> Iterator[Project]:
    with playground(hosts=1, managers=1) as cluster:
        folder = cluster.playground.layout.directory.with_name("shop")
        folder.mkdir()
        project = Project(APPLICATIONS["django"], cluster, folder)  # only as a shell in the folder
        for image in (images.POSTGRES, images.MARIADB, images.REDIS):
            cluster.load(image.archive())
        (folder / "password").write_text(PASSWORD)
        project.run(f"shoal backup setup {folder}/repository --passphrase-file password")
        yield project


@pytest.fixture(autouse=True)
def remove_stack(project: Project) -> Iterator[None]:
    """A stack whose dump fails would fail the backups of the next tests too."""
    yield
    project.attempt(f"shoal stack rm {json.loads((project.folder / 'compose.yml').read_text())['name']}")


def deploy(project: Project, stack: str, service: Json) -> None:
    services = {"db": service | {"restart": "always", "secrets": ["password"]}}
    rest = {"volumes": {"data": {}}, "secrets": {"password": {"file": "password"}}}
    text = json.dumps({"name": stack, "services": services} | rest)
    (project.folder / "compose.yml").write_text(text.replace("$", "$$"))
    project.run(DEPLOY)


def run_in(project: Project, stack: str, script: str) -> str:
    command = ["shoal", "exec", f"{stack}_db", "sh", "-c", script, "sh", PASSWORD]
    return project.run(shlex.join(command)).partition("\n")[2]  # the first line repeats the command


@pytest.mark.parametrize("tools", [POSTGRES_TOOLS, MARIADB_TOOLS], ids=lambda each: each.kind)
def test_a_database_with_its_own_user_is_restored_from_its_dump(project: Project, tools: Tools) -> None:
    database, stack = DATABASES[tools.kind], tools.kind
    service = {
        "image": database.image.reference,
        "environment": database.names,
        "volumes": [f"data:{database.folder}"],
        "x-shoal": {
            "secret-env": [f"{name}=password" for name in database.passwords],
            "backup": {"exclude": [database.folder], "dump": tools.dump, "load": tools.load},
        },
    }
    deploy(project, stack, service)
    assert tools.kind in run_in(project, stack, tools.version).lower()
    run_in(project, stack, database.write)
    project.run("shoal backup now")
    assert f"the dump of {stack}_db is loaded" in project.run(f"shoal restore stack {stack}")
    assert "7" in run_in(project, stack, database.read)


def test_a_redis_with_a_secret_is_flushed_and_awaited_on_another_port(project: Project) -> None:
    slowly = "--key-load-delay 3000 --loading-process-events-interval-bytes 1024"
    script = f'exec redis-server --port 6380 --requirepass "$(cat {SECRET})" {slowly}'
    service = {"image": images.REDIS.reference, "command": ["sh", "-c", script], "volumes": ["data:/data"]}
    client = 'REDISCLI_AUTH="$1" redis-cli -p 6380'
    deploy(project, "redis", service)
    run_in(project, "redis", f"seq 1000 | sed 's/.*/set key& value&/' | {client} >/dev/null")
    project.run("shoal backup now")
    assert "dump.rdb" in run_in(project, "redis", "ls /data")
    from_variable = {
        "command": ["sh", "-c", script.replace(f"$(cat {SECRET})", "$PASS")],
        "x-shoal": {"secret-env": ["PASS=password"]},
    }
    for change in ({"environment": {"RELEASE": "2"}}, from_variable):
        deploy(project, "redis", service | change)
        assert run_in(project, "redis", f"{client} dbsize").strip() == "1000"
