"""PostgreSQL goes from Debian's version to 18 with one command, and no acknowledged write is lost."""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from manager.deployments.judging.major_versions import FLAG
from tests.apps.real import images
from tests.apps.real.application import Edit, new_image
from tests.apps.real.applications import Django
from tests.apps.real.project import DEPLOY, PASSWORD, Project, on_new_cluster
from tests.apps.real.traffic import Traffic
from tests.apps.stack import soon
from tests.manual.blocks import block
from tests.support.cluster import Json, eventually

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]

NEW_IMAGE = new_image(images.POSTGRES, images.POSTGRES_18)
NEW_PATH = Edit("compose.yml", "db:/var/lib/postgresql/data", "db:/var/lib/postgresql")
UPGRADE = block("docs/how-to/databases.md", "shoal deploy --yes --upgrade-database").text.strip()
UPGRADE += " --resolve-image never"
UNDO = block("docs/how-to/databases.md", "shoal restore undo").text.strip()
TRAP = """
CREATE FUNCTION passes() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
    IF current_setting('server_version_num')::int >= 180000 THEN {}; END IF;
    RETURN true;
END $$;
CREATE TABLE trap (number int CHECK (passes()));
INSERT INTO trap VALUES (1)
"""
"""The new server runs the statement in the braces when it loads this table."""


class Database:
    """The service `db` of a project."""

    def __init__(self, project: Project, user: str, name: str) -> None:
        self.project, self._psql = project, ("psql", "-AtU", user, "-d", name)
        self.old_version = self.version()

    def sql(self, statement: str, *options: str) -> str:
        return self.project.run_in("db", *self._psql, *options, "-c", statement).strip()

    def version(self) -> int:
        """Wait for the server. While the init scripts run, it does not listen on TCP."""
        number = soon("the database answers", lambda: self.sql("SHOW server_version_num", "-h127.0.0.1"))
        return int(number) // 10000

    @contextmanager
    def trapped(self, statement: str) -> Iterator[None]:
        self.sql(TRAP.format(statement))
        yield
        self.sql("DROP FUNCTION passes CASCADE; DROP TABLE trap")

    def copies(self, host: str) -> list[str]:
        """Return the volumes of a host that are neither the stack's own, nor an image's."""
        names = self.project.cluster.docker("volume", "ls", "-q", host=host).split()
        return [name for name in names if "-before-" in name or re.fullmatch("[0-9a-f]{64}", name)]


class Photos(Django):
    newer_images = (images.POSTGRES_18,)


class Site(Database):
    """The Django application, whose database is on the `host`."""

    def __init__(self, project: Project, host: str) -> None:
        placement = f"    deploy: {{placement: {{constraints: [node.hostname=={host}]}}}}\n    healthcheck:"
        project.generated = (Edit("compose.yml", "    healthcheck:", placement),)
        project.install()
        super().__init__(project, "photos", "photos")
        self.host, self.traffic = host, Traffic(project, rate=3)

    def check_out(self, *edits: Edit) -> None:
        """Check out a release with a new version of the application, and a migration."""
        application = self.project.application
        self.project.check_out(NEW_IMAGE, application.version(2), *application.migration, *edits)

    @contextmanager
    def visited(self) -> Iterator[None]:
        """Send visitors before, during and after the block, and then look for each of their writes."""
        with self.traffic.flowing() as visits:
            visits.await_steady()
            yield
            visits.await_steady()
        print(visits.summary())
        rows = self.project.application.stored_by_volume(self.project)["db"]
        assert self.traffic.acknowledged - rows == set()

    def upgrade(self, moment: Callable[[], object], accident: Callable[[], object]) -> Json:
        """Start the upgrade, cause an accident at its moment, and return the release once it has ended."""
        with ThreadPoolExecutor(1) as pool:
            command = pool.submit(self.project.attempt, f"{UPGRADE} --detach")
            eventually("the moment of the accident comes", moment, 120, 0.02)
            accident()
            command.result()
        eventually("the release ends", lambda: not self.release()["Active"], 300, 0.5)
        return self.release()

    def is_stopping(self) -> bool:
        return self._restore() is not None

    def is_loading(self) -> bool:
        return self._has_process(r"postgres: photos photos \[local\] COPY")

    def is_storing(self) -> bool:
        return self._has_process("tar -cvf")

    def has_new_files(self) -> bool:
        return any("-before-" in name for name in self.copies(self.host))

    def is_starting(self) -> bool:
        placed = (task for task in self.project.cluster.tasks("photos_db") if task.get("NodeID"))
        return any(
            task["Spec"]["ContainerSpec"]["Image"].startswith("postgres:18")
            for task in placed
            if task.get("Slot")
        )

    def cut_power(self) -> None:
        self.project.cluster.playground.kill(self.host)
        self.project.cluster.playground.start(self.host)

    def _has_process(self, pattern: str) -> bool:
        group = self.project.cluster.playground.layout.cgroup
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # the process has ended
                title = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
                if re.match(pattern, title) and group in (process / "cgroup").read_text():
                    return True
        return False

    def _restore(self) -> Json | None:
        return self.project.cluster.playground.engine("host1").get("/shoal/backup/restore")

    def release(self) -> Json:
        listed = self.project.cluster.playground.engine("host1").get("/shoal/stacks/photos/deployments")
        return max(listed["Releases"], key=lambda each: each["Number"])


def test_django_goes_to_postgresql_18_under_traffic() -> None:
    with on_new_cluster(Photos(), hosts=1) as project:
        site = Site(project, "host1")
        with site.visited():
            task = project.task("db")["ID"]
            site.check_out(NEW_PATH)
            assert FLAG in project.attempt(DEPLOY).output
            assert project.task("db")["ID"] == task

            project.run(UPGRADE)
            assert site.version() == 18 > site.old_version
            project.run_in(*project.application.migration_check)
            task = project.task("db")["ID"]
            assert project.attempt("shoal rollback --yes").code
            assert project.task("db")["ID"] == task
        soon("the worker has handled every upload", lambda: not site.traffic.lost_writes())


@pytest.fixture
def site() -> Iterator[Site]:
    """The database is on a worker."""
    with on_new_cluster(Photos()) as project:
        yield Site(project, "host2")


def assert_old_version_serves(site: Site, release: Json) -> None:
    assert release["Status"] in ("rolled-back", "cancelled"), release
    assert site.version() == site.old_version
    soon("no copy is left", lambda: not site.copies(site.host))


def test_a_failure_or_a_cancellation_brings_the_old_version_back(site: Site) -> None:
    run = site.project.run
    site.check_out(NEW_PATH)
    with site.visited(), site.trapped("RAISE 'no such luck'"):
        result = site.project.attempt(UPGRADE)
        assert "no such luck" in result.output
        assert_old_version_serves(site, site.release())
    for command in ("shoal cancel", "shoal restore abort"):
        with site.visited(), site.trapped("PERFORM pg_sleep(600)"):
            assert_old_version_serves(site, site.upgrade(site.is_loading, partial(run, command)))


def test_a_new_server_with_a_wrong_health_check_keeps_the_writes_that_reach_it(site: Site) -> None:
    with site.visited():
        site.check_out(NEW_PATH, Edit("compose.yml", "pg_isready", "false"))
        assert site.project.attempt(f"{UPGRADE} --timeout 20s").code
        site.check_out(NEW_PATH)
        site.project.run(DEPLOY)
        assert site.version() == 18


@pytest.fixture(params=[1, 2], ids=["only-host", "worker"])
def mortal(request: pytest.FixtureRequest) -> Iterator[Site]:
    """The upgrade is checked out, and the database is on the manager or on a worker."""
    with on_new_cluster(Photos(), request.param) as project:
        site = Site(project, f"host{request.param}")
        site.check_out(NEW_PATH)
        yield site


def cut_power_in(site: Site, *phases: Callable[[], bool]) -> None:
    """A cut that misses the move, or whose node is back before anybody needs it, lets the upgrade go on."""
    for phase in phases:
        if site.version() == 18:
            site.project.run(UNDO.replace("ID", "--yes"))  # the cluster has one stack
            site.traffic.acknowledged.clear()
        with site.visited():
            release = site.upgrade(phase, site.cut_power)
            print(phase.__name__, release["Status"], release.get("Message"))
            assert site.version() == {"deployed": 18, "rolled-back": site.old_version}[release["Status"]]


def test_a_power_cut_during_the_move_loses_no_write(mortal: Site) -> None:
    with mortal.visited(), mortal.trapped("PERFORM pg_sleep(600)"):
        assert_old_version_serves(mortal, mortal.upgrade(mortal.is_loading, mortal.cut_power))
    cut_power_in(mortal, mortal.is_storing, mortal.has_new_files)


def test_a_power_cut_before_or_after_the_move_loses_no_write(mortal: Site) -> None:
    cut_power_in(mortal, mortal.is_starting, mortal.is_stopping)


class Ledgers(Photos):
    """Only the files and images count: this project is a database without an application."""

    name = "ledgers"
    source = Path(__file__).with_name("ledgers")
    first_images = (images.POSTGRES,)


@pytest.mark.parametrize("volume", ["{}", "{driver: shoal}"], ids=["local", "replicated"])
def test_all_that_a_database_has_moves_and_the_upgrade_can_be_undone(volume: str) -> None:
    with on_new_cluster(Ledgers()) as project:
        project.generated = (
            Edit("password.txt", "", PASSWORD),
            Edit("compose.yml", "db: {}", f"db: {volume}"),
        )
        project.check_out()
        project.run(DEPLOY)
        database = Database(project, "the owner", "books")
        project.run_in("db", "sh", "-c", "echo '# mine' >>$PGDATA/pg_hba.conf; echo 1 >$PGDATA/notes.txt")

        project.check_out(NEW_IMAGE)
        assert "/var/lib/postgresql/18/docker" in project.attempt(UPGRADE).output
        project.check_out(NEW_IMAGE, NEW_PATH)
        output = project.run(UPGRADE)
        assert database.version() == 18
        assert "old_snapshot_threshold" in output
        assert "notes.txt" in output
        assert database.sql("SELECT count(*) FROM pg_stats WHERE tablename = 'entries'") == "3"
        assert database.sql("INSERT INTO entries DEFAULT VALUES RETURNING id", "-q") == "4"
        assert (
            database.sql("SELECT name FROM authors", "-d", "dbname='old books' client_encoding=UTF8")
            == "Brontë"
        )
        assert database.sql("SHOW work_mem") == "7MB"
        assert database.sql("SELECT datistemplate FROM pg_database WHERE datname = 'template_books'") == "t"
        assert "# mine" in project.run_in("db", "sh", "-c", "cat $PGDATA/pg_hba.conf")
        login = "host=db dbname=books user='Mary Ann' password=her-own"
        assert (
            project.run_in("db", "psql", login, "-Atc", "SELECT tags FROM entries WHERE id = 1") == '"a"=>"1"'
        )

        project.run(UNDO.replace("ID", re.findall(r"restore undo (\w+)", output)[0] + " --yes"))
        assert database.version() == database.old_version
        assert database.sql("SELECT count(*) FROM entries") == "3"
        output = project.run(UPGRADE)
        project.run(re.findall("no longer need them, run `(.*)`", output)[0])
        assert database.sql("SELECT count(*) FROM entries") == "3"


def test_a_mounted_setting_that_the_new_version_rejects_is_named() -> None:
    with on_new_cluster(Ledgers(), hosts=1) as project:
        project.generated = (
            Edit("password.txt", "", PASSWORD),
            Edit("own.conf", "", "listen_addresses = '*'\nold_snapshot_threshold = -1\n"),
            Edit("compose.yml", "max_connections=42", "config_file=/etc/own.conf"),
            Edit(
                "compose.yml", "      - ./init.sql", "      - ./own.conf:/etc/own.conf:ro\n      - ./init.sql"
            ),
        )
        project.check_out()
        project.run(DEPLOY)
        database = Database(project, "the owner", "books")
        project.check_out(NEW_IMAGE, NEW_PATH)
        failed = project.attempt(UPGRADE)
        assert failed.code
        assert 'parameter "old_snapshot_threshold"' in failed.output
        assert database.sql("SELECT count(*) FROM entries") == "3"


def test_a_backup_from_before_the_upgrade_comes_back_with_its_image() -> None:
    with on_new_cluster(Ledgers(), hosts=1) as project:
        project.generated = (Edit("password.txt", "", PASSWORD),)
        project.check_out()
        project.run(DEPLOY)
        database = Database(project, "the owner", "books")
        project.run(f"shoal backup setup {project.folder.parent}/repository --passphrase-file password.txt")
        project.run("shoal backup now")
        project.check_out(NEW_IMAGE, NEW_PATH)
        project.run(f"{UPGRADE} --no-backup")
        database.sql("INSERT INTO entries DEFAULT VALUES")

        task = project.task("db")["ID"]
        refusal = project.attempt("shoal restore volume ledgers_db --yes").output
        assert project.task("db")["ID"] == task
        whole, beside = re.findall("`(shoal restore .*?)`", refusal)
        project.run(f"{beside} --yes")
        project.run(f"{whole} --yes")
        assert database.version() == database.old_version
        project.run(UPGRADE)
        assert database.version() == 18
        assert database.sql("SELECT count(*) FROM entries") == "3"


def test_an_upgrade_is_rehearsed_on_a_copy() -> None:
    with on_new_cluster(Ledgers(), hosts=1) as project:
        project.generated = (Edit("password.txt", "", PASSWORD),)
        project.check_out()
        project.run(DEPLOY)
        Database(project, "the owner", "books").sql("INSERT INTO entries DEFAULT VALUES")
        project.run(f"shoal backup setup {project.folder.parent}/repository --passphrase-file password.txt")
        project.run("shoal backup now")
        copy, staging = "shoal restore stack ledgers --into ledgers-staging --yes", "-p ledgers-staging"
        project.check_out(NEW_IMAGE, NEW_PATH)
        project.run(f"{DEPLOY} {staging}")

        project.run(re.findall("`(shoal stack rm .*?)`", project.attempt(copy).output)[0] + " --yes")
        project.check_out()
        project.run(f"{DEPLOY} {staging}")
        project.run(copy)
        project.check_out(NEW_IMAGE, NEW_PATH)
        project.run(f"{UPGRADE} {staging}")
        query = "SELECT count(*), left(current_setting('server_version'), 2) FROM entries"
        answer = project.run(f'shoal exec ledgers-staging_db psql -AtU "the owner" -d books -c "{query}"')
        assert "4|18" in answer
