"""A load into a real server loses no data and no account, whether it succeeds, fails or is interrupted."""

import re
import shlex
import stat
import time

import pytest

from tests.apps.real import dumping
from tests.apps.real.databases import MONGODB, MYSQL, POSTGRES_18, Database
from tests.apps.real.dumping import (
    MARIADB,
    POSTGRES,
    SET_UPS,
    deploy,
    deploy_with_dump,
    download_dump,
    from_files,
    psql,
    run_in,
    with_template,
)
from tests.apps.real.project import Project, Result
from tests.apps.stack import soon
from tests.support.advice import advised_command, advised_commands
from worker.tunnels.commands import GRACE_SECONDS

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]
project, remove_stack = dumping.project, dumping.remove_stack

AUTO = {"auto-dump": True}
DUMP_ALL = "pg_dumpall -U shop --clean --if-exists"
_STARTED = "select backend_start from pg_stat_activity where backend_type = 'checkpointer'"


def count(project: Project, stack: str, database: str = "shop") -> int:
    return int(psql(project, stack, "select count(*) from orders", database))


def state(project: Project, stack: str) -> str:
    """Return all that the server has."""
    return re.sub(r"restrict \w+", "", run_in(project, stack, "pg_dumpall -U shop"))


def load(project: Project, stack: str, dump: str, options: str = "") -> Result:
    (project.folder / "db.dump").write_text(dump)
    return project.attempt(f"shoal backup load {options} {stack}_db db.dump")


def loaded(project: Project, stack: str, dump: str) -> str:
    result = load(project, stack, dump)
    assert result.code == 0, result.output
    assert "warning" not in result.output.lower()
    return result.output


@pytest.mark.parametrize(
    "commands",
    [AUTO, {"dump": DUMP_ALL, "load": "psql -U shop"}],
    ids=["auto", "own"],
)
def test_postgres_is_replaced_under_its_clients(project: Project, commands: dict[str, object]) -> None:
    deploy_with_dump(project, "busy", POSTGRES, from_files(POSTGRES), **commands)
    psql(project, "busy", "create table orders as select 7", "postgres")
    download_dump(project, "busy")
    container = project.cluster.tasks_in("busy_db", "running")[0]["Status"]["ContainerStatus"]["ContainerID"]
    for database in ("shop", "postgres"):
        psql(project, "busy", "insert into orders values (8), (9)", database)
        client = f"while :; do psql -U shop -d {database} -c 'select pg_sleep(1000)'; sleep 0.1; done"
        project.cluster.docker("exec", "--detach", container, "sh", "-c", client)
    sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    soon("both clients are connected", lambda: psql(project, "busy", sleeping) == "2")

    output = project.run("shoal backup load busy_db db.dump")
    assert (count(project, "busy"), count(project, "busy", "postgres")) == (1, 1)
    back = advised_command(output)
    assert stat.S_IMODE((project.folder / shlex.split(back)[-1]).stat().st_mode) == 0o600
    project.run(back)
    psql(project, "busy", "insert into orders values (10)")
    assert (count(project, "busy"), count(project, "busy", "postgres")) == (4, 3)


_ODD = 'it\'s a "Shop" \\ é; $q0$ :x'
_SERVER = r"""
create role app login password 'then' noinherit; create role readers; create role reporter;
create role admin superuser;
grant readers to reporter, app; create role :"odd"; create database :"odd" owner :"odd";
alter database :"odd" set default_transaction_read_only = on; grant connect on database :"odd" to app;
alter role app in database shop set work_mem = '6MB'; comment on database shop is E'\nDROP DATABASE shop;\n';
grant select on orders to readers; select lo_from_bytea(0, 'abc');
create materialized view report as table orders; alter materialized view report owner to reporter;
create function ignore() returns event_trigger language plpgsql as 'begin end';
create event trigger ignore on sql_drop execute function ignore(); alter event trigger ignore owner to admin;
"""
_LATER = r"""
insert into orders values (8); alter role app password 'now' connection limit 5;
alter role app set work_mem = '7MB'; alter database shop is_template true;
alter role reporter password 'later'; revoke readers from reporter; grant admin to app;
alter role admin nosuperuser;
grant select on orders to reporter; alter event trigger ignore owner to shop; create database later owner app;
"""


def script(project: Project, stack: str, sql: str) -> None:
    client = f"psql -U shop -v ON_ERROR_STOP=1 -v odd={shlex.quote(_ODD)}"
    run_in(project, stack, f"printf %s {shlex.quote(sql)} | {client}")


@pytest.mark.parametrize("database", [POSTGRES, POSTGRES_18], ids=["apt", "18"])
def test_postgres_takes_all_of_a_dump_or_nothing(project: Project, database: Database) -> None:
    deploy_with_dump(project, "whole", database, with_template(project), **AUTO)
    script(project, "whole", _SERVER)
    dump, earlier = run_in(project, "whole", DUMP_ALL), state(project, "whole")
    script(project, "whole", _LATER)
    present = state(project, "whole")
    table = "CREATE TABLE public.orders"
    for broken in (
        dump.replace(table, f"CREATE EXTENSION absent; {table}"),
        dump.replace("shop WITH TEMPLATE = template0", "shop WITH TEMPLATE = template0 LC_CTYPE = 'absent'"),
        dump.replace("CREATE ROLE app;", "CREATE ROLE app; CREATE TABLESPACE t LOCATION '/absent';"),
        dump.replace("CREATE ROLE app;", "CREATE ROLE app; CREATE ROLE new; ALTER ROLE new SET absent = 1;"),
        dump.replace("SET row_security", "SET of_a_newer_server"),
        dump.replace("\n7\n", "\n7\nno number\n"),
        run_in(project, "whole", "pg_dumpall -U shop").replace("LIMIT 5", "LIMIT 0"),
    ):
        assert load(project, "whole", broken).code == 1
        assert state(project, "whole") == present

    back = advised_command(loaded(project, "whole", dump))
    script(project, "whole", "drop database later")  # the load has left it, and its owner
    assert state(project, "whole") == earlier
    project.run(back)
    assert state(project, "whole") == present
    psql(project, "whole", "insert into orders values (9)")
    assert count(project, "whole") == 3


def test_postgres_keeps_a_database_that_it_could_not_drop_or_copy(project: Project) -> None:
    keys = from_files(POSTGRES) | {"command": ["-c", "max_prepared_transactions=1"]}
    deploy_with_dump(project, "held", POSTGRES, keys, **AUTO)
    dump = run_in(project, "held", DUMP_ALL)
    subscribe = "create subscription s connection 'host=/absent' publication p with (connect = false)"
    unsubscribe = "alter subscription s set (slot_name = none); drop subscription s"
    allow = "\\connect postgres\nalter database shop allow_connections"
    psql(project, "held", "insert into orders values (8)")
    for obstacle, removal in (
        ("begin; create table t (); prepare transaction 'p'", "rollback prepared 'p'"),
        (subscribe, unsubscribe),
    ):
        script(project, "held", obstacle)
        assert load(project, "held", dump).code == 1
        script(project, "held", removal)
    script(project, "held", f"{allow} false")
    assert load(project, "held", dump).code == 1
    psql(project, "held", "alter database shop allow_connections true", "postgres")
    assert count(project, "held") == 2

    subscribing = dump.replace("CREATE TABLE public.orders", f"{subscribe}; CREATE TABLE public.orders")
    present = state(project, "held")
    assert load(project, "held", subscribing.replace("\n7\n", "\nno number\n")).code == 1
    assert state(project, "held") == present
    loaded(project, "held", subscribing)
    assert psql(project, "held", "select subname, count(*) from pg_subscription, orders group by 1") == "s|1"


def test_extensions_and_views_see_the_name_of_their_database(project: Project) -> None:
    """The script of pg_cron has such a check."""
    deploy_with_dump(project, "named", POSTGRES, from_files(POSTGRES), **AUTO)
    check = "do $$ begin if current_database() <> 'shop' then raise 'not here'; end if; end $$"
    files = f"echo \"default_version = '1'\" >picky.control; echo {shlex.quote(check)} >picky--1.sql"
    run_in(project, "named", f"cd /usr/share/postgresql/*/extension && {files}")
    psql(project, "named", "create extension picky; create materialized view v as select current_database()")
    present = state(project, "named")
    loaded(project, "named", run_in(project, "named", DUMP_ALL))
    assert (state(project, "named"), count(project, "named")) == (present, 1)
    assert psql(project, "named", "table v") == "shop"


def test_a_dump_that_drops_tables_is_one_transaction(project: Project) -> None:
    commands = {"dump": "pg_dump -U shop --clean", "load": "psql -U shop"}
    deploy_with_dump(project, "plain", POSTGRES, from_files(POSTGRES), **commands)
    script(project, "plain", "select lo_from_bytea(0, 'a'); create table gone (n serial primary key)")
    dump = run_in(project, "plain", commands["dump"]).replace("OWNER TO shop", "OWNER TO absent")
    script(project, "plain", "drop table gone; insert into orders values (8)")
    present = state(project, "plain")
    assert load(project, "plain", dump.replace("\nCOMMIT;", "\nCOMMIT; SELECT 1/0;")).code == 1
    assert state(project, "plain") == present
    loaded(project, "plain", dump)
    psql(project, "plain", "insert into gone default values")
    assert count(project, "plain") == 1


def test_a_load_stops_before_the_disk_is_full(project: Project) -> None:
    project.cluster.load(POSTGRES.image.archive())
    disk = {"type": "tmpfs", "target": POSTGRES.folder, "tmpfs": {"size": 400 << 20}}
    service = {"image": POSTGRES.image.reference, "volumes": [disk], "x-shoal": {"backup": AUTO}}
    deploy(project, "full", service | from_files(POSTGRES, **POSTGRES.names))
    soon("the database takes a write", lambda: run_in(project, "full", f"{POSTGRES.write} && echo done"))
    started, present = psql(project, "full", _STARTED), state(project, "full")
    endless = "\nCREATE TABLE public.endless AS SELECT generate_series(1, 1e12);\nCOPY "
    assert load(project, "full", run_in(project, "full", DUMP_ALL).replace("\nCOPY ", endless)).code == 1
    assert (psql(project, "full", _STARTED), state(project, "full")) == (started, present)
    psql(project, "full", "insert into orders values (8)")


@pytest.mark.parametrize("commands", [AUTO, {"dump": DUMP_ALL, "load": "psql -U shop"}], ids=["auto", "own"])
def test_a_restore_from_a_dump_replaces_a_template(project: Project, commands: dict[str, object]) -> None:
    deploy_with_dump(project, "gis", POSTGRES, with_template(project), **commands)
    project.run("shoal service update --health-cmd 'pg_isready -h 127.0.0.1' --health-interval 1s gis_db")
    script(project, "gis", _SERVER)
    present = state(project, "gis")
    project.run("shoal backup now")
    project.run("shoal restore stack gis")
    assert (state(project, "gis"), count(project, "gis")) == (present, 1)


def interrupt(project: Project, command: str, wait_event: str, signal: str) -> str:
    """Signal a command once a session waits for this event. The server must not take that for a crash."""
    started = psql(project, "cut", _STARTED)
    events = "shoal exec cut_db psql -U shop -c 'select wait_event from pg_stat_activity'"
    watch = f"(until {events} | grep -q {wait_event}; do sleep 1; done 2>&-; kill -{signal} $$) &"
    ended = project.attempt(shlex.join(["sh", "-c", f"{watch} exec {command}"]))
    assert ended.code == {"INT": 130, "TERM": 143, "KILL": -9}[signal]
    time.sleep(GRACE_SECONDS + 1)
    assert psql(project, "cut", _STARTED) == started
    return ended.output


@pytest.mark.parametrize("signal", ["INT", "TERM"])
def test_an_interrupted_load_can_be_taken_back(project: Project, signal: str) -> None:
    deploy_with_dump(project, "cut", POSTGRES, from_files(POSTGRES), **AUTO)
    dump = run_in(project, "cut", "pg_dumpall -U shop --clean --if-exists")
    slow = dump.replace("\nCOPY ", "\nSELECT pg_sleep(1000);\nCOPY ").replace("\n7\n", "\n7" * 10**6 + "\n")
    (project.folder / "slow.sql").write_text(slow)
    psql(project, "cut", "insert into orders values (8)")
    before = state(project, "cut")
    output = interrupt(project, "shoal backup load cut_db slow.sql", "PgSleep", signal)
    assert state(project, "cut") == before
    *_, repeat, back = advised_commands(output)
    assert repeat.endswith("/slow.sql")
    project.run(back)
    assert count(project, "cut") == 2

    copies = set(project.folder.glob("cut_db-*"))
    container = project.cluster.tasks_in("cut_db", "running")[0]["Status"]["ContainerStatus"]["ContainerID"]
    lock = "begin; lock orders; select pg_sleep(1000)"
    project.cluster.docker("exec", "--detach", container, "psql", "-U", "shop", "-c", lock)
    interrupt(project, "shoal backup load cut_db slow.sql", "relation", signal)  # while it saves the copy
    assert set(project.folder.glob("cut_db-*")) == copies


def test_a_load_whose_client_is_killed_leaves_nothing(project: Project) -> None:
    deploy_with_dump(project, "cut", POSTGRES, from_files(POSTGRES), **AUTO)
    slow = run_in(project, "cut", DUMP_ALL).replace("\nCOPY ", "\nSELECT pg_sleep(1000);\nCOPY ")
    (project.folder / "slow.sql").write_text(slow)
    psql(project, "cut", "insert into orders values (8)")
    before = state(project, "cut")
    interrupt(project, "shoal backup load --no-copy cut_db slow.sql", "PgSleep", "KILL")
    assert (state(project, "cut"), count(project, "cut")) == (before, 2)


def test_a_load_is_refused_without_a_copy(project: Project) -> None:
    commands = {"dump": "sh -c 'pg_dumpall -U shop --clean | head -n 50'", "load": "psql -U shop -d postgres"}
    deploy_with_dump(project, "bare", POSTGRES, from_files(POSTGRES), **commands)
    (project.folder / "db.dump").write_text(run_in(project, "bare", "pg_dumpall -U shop --clean"))
    psql(project, "bare", "insert into orders values (8)")
    refused = project.attempt("shoal backup load bare_db db.dump")
    assert refused.code == 1
    assert count(project, "bare") == 2
    assert not list(project.folder.glob("bare_db-*"))
    project.run(advised_command(refused.output, "--no-copy"))
    assert count(project, "bare") == 1


def mysql(project: Project, stack: str, user: str, sql: str, password: str = "$1") -> str:
    client = f'MYSQL_PWD="{password}" "$(command -v mariadb || echo mysql)" -h localhost -u{user} -Nr shop'
    return run_in(project, stack, f"{client} -e {shlex.quote(sql)}").strip()


_NOTES = "create table notes (v text); insert into notes values ('\\nCREATE DEFINER=`root`@`localhost` x')"
_TRIGGER = "trigger trimmed before insert on notes for each row set new.v = trim(new.v)"


@pytest.mark.parametrize("stack", ["mariadb", "mysql"])
def test_a_restore_from_a_dump_has_the_accounts(project: Project, stack: str) -> None:
    database = {"mariadb": MARIADB, "mysql": MYSQL}[stack]
    deploy_with_dump(project, stack, database, from_files(database), **AUTO)
    statements = (
        _NOTES,
        "create user app@'%' identified by 'app'; grant all on shop.* to app@'%'",
        "create role writer; grant insert on shop.notes to writer",
        "create user clerk@'%' identified by 'clerk'; grant writer to clerk@'%'",
        f"set default role writer {'for' if stack == 'mariadb' else 'to'} clerk@'%'",
        "create definer = app@'%' view inner_one as select * from notes",
        "create definer = app@'%' view outer_one as select * from inner_one",
        f"create definer = app@'%' {_TRIGGER}",
        "alter user shop@'%' identified by 'earlier'",
    )
    mysql(project, stack, "root", ";".join(statements))
    project.run("shoal backup now")
    project.run(f"shoal restore stack {stack}")
    mysql(project, stack, "clerk", "insert into notes values (' new ')", "clerk")
    assert mysql(project, stack, "app", "select count(*) from outer_one where v = 'new'", "app") == "1"
    assert "7" in run_in(project, stack, database.read)  # with the service's present password


@pytest.mark.parametrize("stack", ["mariadb-random-root", "mysql-random-root"])
def test_a_trigger_of_root_is_loaded_without_root(project: Project, stack: str) -> None:
    database, keys = SET_UPS[stack]
    deploy_with_dump(project, stack, database, keys, **AUTO)
    mysql(project, stack, "shop", _NOTES)
    # As an init script does, the server itself runs this as root.
    (project.folder / "init.sql").write_text(f"use shop;\ncreate definer = root@localhost {_TRIGGER};\n")
    project.run(f"shoal cp init.sql {stack}_db:/var/lib/mysql/init.sql")
    run_in(project, stack, "chmod a+r /var/lib/mysql/init.sql")

    def restart_with(option: str) -> None:
        deploy_with_dump(
            project, stack, database._replace(write=database.read), keys | {"command": [option]}, **AUTO
        )

    restart_with("--init-file=/var/lib/mysql/init.sql")
    download_dump(project, stack)
    # An empty server lacks that file, so it can't start.
    assert advised_command(project.attempt(f"shoal backup load {stack}_db db.dump").output, "--no-copy")
    restart_with("--skip-name-resolve")
    before = mysql(project, stack, "shop", "select hex(v) from notes")
    if stack.startswith("mysql"):  # with a binary log, only root may create a trigger
        refused = project.attempt(f"shoal backup load {stack}_db db.dump")
        assert refused.code == 1
        assert mysql(project, stack, "shop", "show triggers")
        restart_with(*re.findall(r"--log-bin[\w=-]+", refused.output))
    assert "root@localhost" in project.run(f"shoal backup load {stack}_db db.dump")
    assert mysql(project, stack, "shop", "select hex(v) from notes") == before
    mysql(project, stack, "shop", "insert into notes values (' new ')")
    assert mysql(project, stack, "shop", "select count(*) from notes where v = 'new'") == "1"
    assert "7" in run_in(project, stack, database.read)


@pytest.mark.parametrize("stack", ["mariadb-secret", "mariadb-random-root", "mysql-file", "mongodb-file"])
def test_a_server_that_drops_first_is_not_touched_by_a_bad_dump(project: Project, stack: str) -> None:
    database, keys = SET_UPS[stack]
    deploy_with_dump(project, stack, database, keys, **AUTO)
    download_dump(project, stack)
    # A document that no longer fits its archive's checksum, or a column of an unknown type.
    dump = (project.folder / "db.dump").read_bytes()
    broken = dump.replace(b"number\0\7", b"number\0\1").replace(b" int", b" absent")
    (project.folder / "bad.dump").write_bytes(broken)
    files = f"cd {database.folder} && ls -i shop/*.ibd collection-*.wt 2>/dev/null || true"
    before = run_in(project, stack, files)
    assert before
    assert project.attempt(f"shoal backup load {stack}_db bad.dump").code == 1
    assert run_in(project, stack, files) == before
    assert "7" in run_in(project, stack, database.read)
    project.run(advised_command(project.run(f"shoal backup load {stack}_db db.dump")))
    assert "7" in run_in(project, stack, database.read)
    soon(
        "the empty servers are gone",
        lambda: len(project.cluster.docker("ps", "--all", "--quiet").split()) == 1,
    )


def test_the_way_back_has_the_history_of_a_versioned_table(project: Project) -> None:
    deploy_with_dump(project, "past", MARIADB, from_files(MARIADB), **AUTO)
    download_dump(project, "past")
    table = "create table h (n int) with system versioning; insert into h values (1); update h set n = 2"
    mysql(project, "past", "root", table)
    project.run(advised_command(project.run("shoal backup load past_db db.dump")))
    assert mysql(project, "past", "root", "select sum(n) from h for system_time all") == "3"
    # MariaDB can't dump this kind of history, but the rows still have to be dumped.
    ids = "s bigint unsigned as row start, e bigint unsigned as row end, period for system_time (s, e)"
    mysql(project, "past", "root", f"create table i (n int, {ids}) with system versioning")
    project.run(advised_command(project.run("shoal backup load past_db db.dump")))
    assert mysql(project, "past", "root", "select count(*) from i union all select n from h").split() == [
        "0",
        "2",
    ]


def test_a_restore_of_mongodb_has_its_users_and_roles(project: Project) -> None:
    def pymongo(login: str, *statements: str) -> None:
        code = f"import pymongo, sys; client = pymongo.MongoClient({login}); {'; '.join(statements)}"
        run_in(project, "mongo", f'python3 -c {shlex.quote(code)} "$1"')

    root, app = "username='shop', password=sys.argv[1]", "username='app', password='app', authSource='app'"
    deploy_with_dump(project, "mongo", MONGODB, from_files(MONGODB), **AUTO)
    pymongo(
        root,
        "client.app.command('createRole', 'writer', privileges=[], roles=['readWrite'])",
        "client.app.command('createUser', 'app', pwd='app', roles=['writer'])",
    )
    download_dump(project, "mongo")
    project.run("shoal restore stack mongo")
    pymongo(app, "client.app.notes.insert_one({})")

    pymongo(
        root,
        "client.app.command('updateUser', 'app', pwd='later', roles=[])",
        "client.app.command('createUser', 'new', pwd='new', roles=['readWrite'])",
    )
    project.run("shoal backup load mongo_db db.dump")
    pymongo(app, "client.app.notes.insert_one({})")
    pymongo(
        app.replace("='app', p", "='new', p").replace("='app', a", "='new', a"), "client.app.n.insert_one({})"
    )

    other = MONGODB._replace(write=f"set -- other; {MONGODB.write}")
    project.run("shoal stack rm --volumes --yes mongo")
    deploy_with_dump(
        project, "mongo", other, {"environment": {"MONGO_INITDB_ROOT_PASSWORD": "other"}}, **AUTO
    )
    project.run("shoal backup load mongo_db db.dump")
    pymongo("username='shop', password='other'", "client.shop.orders.insert_one({})")
