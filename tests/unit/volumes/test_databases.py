"""A node tells a database from uploads, by files, commands and processes."""

import os
import shutil
import subprocess

import pytest

from cluster.volumes.databases import EMBEDDED
from worker.model.container import ContainerConfig, MountKind, MountPoint
from worker.volumes.databases import MAX_ENTRIES, MAX_FOLDERS, databases_of

POSTGRES = "PG_VERSION global/pg_control"


def fill(folder, paths, content=""):
    for path in paths.split():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(content)


def container(folder, command="app", target="/data", **mount):
    point = MountPoint(kind=MountKind.VOLUME, target=target, source=folder, **{"volume_name": "v", **mount})
    return ContainerConfig(
        id="c", args=tuple(command.split()), layers=(), mounts=(point,), cwd="/data", env=("PGDATA=/data/pg",)
    )


def server(config, pids=(), neighbours=()):
    return databases_of(config, {"v"}, pids, neighbours).get("v")


@pytest.mark.parametrize("inside", [".", "pgdata", "18/docker"])
@pytest.mark.parametrize(
    ("paths", "name"),
    [
        (POSTGRES, "PostgreSQL"),
        ("ibdata1 mysql/db.frm", "MySQL or MariaDB"),
        ("WiredTiger WiredTiger.wt", "MongoDB"),
        ("dump.rdb", "Redis"),
        ("appendonlydir/appendonly.aof.manifest", "Redis"),
        (".erlang.cookie mnesia/rabbit@a/schema.DAT", "RabbitMQ"),
        ("member/wal/0.wal member/snap/db", "etcd"),
        ("PG_VERSION global ibdata1 WiredTiger dump.rdb cat.jpg site.sqlite", None),
    ],
)
def test_files(tmp_path, inside, paths, name):
    fill(tmp_path / inside, paths, "REDIS0011")
    assert server(container(tmp_path)) == name


def test_a_lone_upload_with_the_name_of_a_dump_is_no_database(tmp_path):
    fill(tmp_path, "dump.rdb", "hello")
    assert server(container(tmp_path)) is None


def test_only_what_the_container_can_write_counts(tmp_path):
    fill(tmp_path / "a/b/c/db", POSTGRES)
    fill(tmp_path, "uploads/cat.jpg")
    (tmp_path / "uploads/link").symlink_to("../a/b/c/db")
    assert server(container(tmp_path, subpath="a/b")) == "PostgreSQL"
    assert server(container(tmp_path, "postgres", subpath="a/b", read_only=True)) is None
    assert server(container(tmp_path, subpath="uploads")) is None
    assert server(container(tmp_path / "uploads/cat.jpg")) is None


def test_a_bound_folder_goes_by_its_path(tmp_path):
    fill(tmp_path, POSTGRES)
    path = str(tmp_path)
    assert databases_of(container(tmp_path, volume_name=""), {path}, ()) == {path: "PostgreSQL"}


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("docker-entrypoint.sh postgres -c jit=off", "PostgreSQL"),
        ("/usr/bin/redis-server", "Redis"),
        ("sh -c sleep 60 && redis-server", "Redis"),
        ("docker-entrypoint.sh pg_dump -h postgres", None),
        ("wait-for postgres -- web", None),
        ("mysqld", None),  # its data is not in this mount
    ],
)
def test_a_command_tells_while_the_volume_is_empty(tmp_path, command, name):
    assert server(container(tmp_path, command)) == name


def test_a_redis_that_has_not_saved_is_known_by_its_process(tmp_path):
    (program := tmp_path / "redis-server").symlink_to(shutil.which("sh"))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", "echo; read x"], executable=program, cwd=tmp_path, **pipes) as process:
        process.stdout.readline()
        assert server(container(tmp_path, target=str(tmp_path)), [process.pid]) == "Redis"
        assert server(container(tmp_path, target="/uploads"), [process.pid]) is None


def test_a_sidecar_is_not_the_server_of_its_neighbours_files(tmp_path):
    fill(tmp_path / "pg", POSTGRES)
    database, sidecar = container(tmp_path, "postgres"), container(tmp_path, "backup")
    assert server(sidecar, neighbours=[database]) is None
    assert server(database, neighbours=[sidecar, database]) == "PostgreSQL"


def test_the_scan_is_bounded_and_finds_a_database_among_many_files(tmp_path, monkeypatch):
    for number in range(2 * MAX_ENTRIES):
        (tmp_path / str(number)).mkdir()
    listed, scandir = [], os.scandir
    monkeypatch.setattr(os, "scandir", lambda folder: listed.append(folder) or scandir(folder))
    assert server(container(tmp_path)) is None
    assert len(listed) == MAX_FOLDERS
    fill(tmp_path, POSTGRES)
    assert server(container(tmp_path)) == "PostgreSQL"


@pytest.mark.parametrize("path", ["db", "app/notes.data"])
def test_an_embedded_database_goes_by_its_header_and_hides_no_server(tmp_path, path):
    fill(tmp_path, path, "SQLite format 3\0")
    assert server(container(tmp_path)) == EMBEDDED
    fill(tmp_path / "x/pg", POSTGRES)
    assert server(container(tmp_path)) == "PostgreSQL"
