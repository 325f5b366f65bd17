"""The table's commands work on real servers, under `shoal deploy` and its backups."""

import re

import pytest

from cluster.databases.table import ENGINES
from cluster.engine_json import Json
from tests.apps.real import dumping, images
from tests.apps.real.databases import POSTGRES_18
from tests.apps.real.dumping import (
    PASSWORD,
    SECRET,
    SET_UPS,
    deploy,
    deploy_with_dump,
    download_dump,
    psql,
    run_in,
    with_template,
)
from tests.apps.real.project import Project
from tests.apps.stack import soon
from tests.support.advice import advised_command

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]

project, remove_stack = dumping.project, dumping.remove_stack

IN_CI = "postgres-18"
LAST_LINE = "-- PostgreSQL database cluster dump complete"
_COMMAND_LINES = "while [ ! -e /tmp/stop ]; do cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' '\\n'; done"


def test_postgres_18_with_a_template_is_restored_and_loses_nothing_to_a_failed_load(project: Project) -> None:
    def orders(statement: str = "") -> list[str]:
        return psql(project, IN_CI, f"{statement}; table orders").split()

    deploy_with_dump(project, IN_CI, POSTGRES_18, with_template(project), **{"auto-dump": True})
    download_dump(project, IN_CI)
    assert f"the dump of {IN_CI}_db is loaded" in project.run(f"shoal restore stack {IN_CI}")
    assert orders("insert into orders values (8)") == ["7", "8"]

    dump = (project.folder / "db.dump").read_text()
    (project.folder / "bad.dump").write_text(dump.replace(LAST_LINE, f"SELECT 1/0;\n{LAST_LINE}"))
    assert project.attempt(f"shoal backup load --no-copy {IN_CI}_db bad.dump").code == 1
    output = project.run(f"shoal backup load {IN_CI}_db db.dump")
    assert orders() == ["7"]
    project.run(advised_command(output))
    assert orders("insert into orders values (9)") == ["7", "8", "9"]
    databases = psql(project, IN_CI, "select datname, datistemplate from pg_database order by 1").split()
    assert databases == ["postgres|f", "shop|f", "template0|t", "template1|t", "template_postgis|t"]


@pytest.mark.parametrize("stack", [each for each in SET_UPS if each != IN_CI])
def test_a_further_database_is_restored_from_its_dump(project: Project, stack: str) -> None:
    database, keys = SET_UPS[stack]
    deploy_with_dump(project, stack, database, keys, **{"auto-dump": True})
    project.run("shoal backup now")
    assert f"the dump of {stack}_db is loaded" in project.run(f"shoal restore stack {stack}")
    assert "7" in run_in(project, stack, database.read)
    (version,) = (e.version for engine in ENGINES for e in engine.tools if stack.startswith(f"{e.kind}-"))
    assert run_in(project, stack, version)

    container = project.cluster.tasks_in(f"{stack}_db", "running")[0]["Status"]["ContainerStatus"]
    watch = f"{_COMMAND_LINES} | awk '!seen[$0]++' >/tmp/seen; touch /tmp/done"
    project.cluster.docker("exec", "--detach", container["ContainerID"], "sh", "-c", watch)
    (backup,) = re.findall(r"^[0-9a-z]{12}$", project.run("shoal backup now"), re.MULTILINE)
    project.run(f"shoal backup dump {backup} {stack}_db db.dump")
    project.run(f"shoal backup load {stack}_db db.dump")
    project.run(f"shoal exec {stack}_db touch /tmp/stop")
    seen = soon("the list is written", lambda: project.run(f"shoal exec {stack}_db cat /tmp/done /tmp/seen"))
    assert "7" in run_in(project, stack, database.read)
    assert {"--clean", "--single-transaction", "--archive"} & set(seen.splitlines())
    assert "hush" not in seen

    whole = (project.folder / "db.dump").read_bytes()
    for broken in (b"This is no dump;\n", whole[: len(whole) // 2], whole[:-50]):
        (project.folder / "db.dump").write_bytes(broken)
        assert project.attempt(f"shoal backup load {stack}_db db.dump").code == 2
    assert "7" in run_in(project, stack, database.read)


@pytest.mark.parametrize("method", ["scram-sha-256", "trust"])
def test_a_further_load_keeps_a_changed_password(project: Project, method: str) -> None:
    def keys(password: str) -> Json:
        return {
            "environment": {"POSTGRES_PASSWORD": password, "POSTGRES_INITDB_ARGS": f"--auth-local={method}"}
        }

    earlier = POSTGRES_18._replace(write=f"set -- earlier; {POSTGRES_18.write}")
    deploy_with_dump(project, "source", earlier, keys("earlier"), **{"auto-dump": True})
    (backup,) = re.findall(r"^[0-9a-z]{12}$", project.run("shoal backup now"), re.MULTILINE)
    project.run(f"shoal backup dump {backup} source_db db.dump")
    project.run("shoal stack rm --volumes --yes source")
    deploy_with_dump(project, "target", POSTGRES_18, keys(PASSWORD), **{"auto-dump": True})
    for command in ("shoal restore stack source --into target", "shoal backup load target_db db.dump"):
        project.run(command)
        assert "7" in run_in(project, "target", POSTGRES_18.read)
    if method != "trust":
        run_in(
            project,
            "target",
            POSTGRES_18.read.replace("select * from orders", "alter role shop password null"),
        )
        assert project.attempt("timeout 30 shoal backup load target_db db.dump").code == 1


def test_the_advice_repairs_a_load_command_that_opens_the_users_database(project: Project) -> None:
    commands = {"dump": "pg_dump -U shop", "load": "psql -U shop"}
    keys = with_template(project)
    (project.folder / "init.sql").write_text("CREATE TABLE from_init_script ();")
    deploy_with_dump(project, "recipe", POSTGRES_18, keys, **commands)
    project.run("shoal service update --health-cmd 'pg_isready -h 127.0.0.1' --health-interval 1s recipe_db")
    project.run("shoal backup now")
    failed = project.attempt("shoal restore stack recipe")
    assert failed.code == 1
    project.run(advised_command(failed.output, "--backup-load"))
    project.run("shoal restore resume")
    assert "7" in run_in(project, "recipe", POSTGRES_18.read)


def test_a_redis_with_a_secret_is_flushed_and_awaited_on_another_port(project: Project) -> None:
    slowly = "--key-load-delay 3000 --loading-process-events-interval-bytes 1024"
    script = f'exec redis-server --port 6380 --requirepass "$(cat {SECRET})" {slowly}'
    service = {"image": images.REDIS.reference, "command": ["sh", "-c", script], "volumes": ["data:/data"]}
    client = 'REDISCLI_AUTH="$1" redis-cli -p 6380'
    project.cluster.load(images.REDIS.archive())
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
