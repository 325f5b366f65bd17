"""Only a whole dump that suits the server is loaded. The servers' own programs wrote the samples."""

import bz2
import codecs
import gzip
import io
import lzma
import os
from pathlib import Path

import pytest

from cluster.databases.scripts import ACCOUNT
from cluster.databases.table import POSTGRES
from cluster.errors import InvalidArgument
from cluster.extensions.backup import DUMP, LOAD
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from shoal.backup.dump_files import checked

IMAGES = {
    "cluster.sql": "postgres:18",
    "converted.sql": "postgres:18",
    "mariadb.sql": "mariadb:11.4",
    "mysql.sql": "mysql:9",
    "mongodb.dump": "mongo:8",
}
FOR_OWN_COMMANDS = ("plain.sql", "custom-15.dump", "custom-18.dump")


def sample(name):
    return (Path(__file__).with_name("samples") / name).read_bytes()


def service(image=""):
    labels = {"shoal.backup.auto-dump": "true"} if image else {DUMP.label: "a", LOAD.label: "b"}
    task = TaskSpec(container_spec=ContainerSpec(image=image or "postgres:18"))
    return ServiceSpec(name="db", labels=labels, task_template=task)


def loaded(data, image=""):
    with checked(io.BytesIO(data), service(image)) as dump:
        assert dump.engine
        return dump.file.read()


@pytest.mark.parametrize("name", [*IMAGES, *FOR_OWN_COMMANDS])
def test_a_dump_is_refused_wherever_it_is_cut(name):
    whole, image = sample(name), IMAGES.get(name, "")
    assert loaded(whole, image) == whole
    is_script = name.endswith(".sql")
    for size in range(40, whole.rindex(b" complete") if is_script else len(whole), 7 if is_script else 1):
        with pytest.raises(InvalidArgument):
            loaded(whole[:size], image)


@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress])
def test_a_compressed_dump_must_be_whole_inside_and_out(pack):
    whole = sample("cluster.sql")
    assert loaded(pack(whole), "postgres:18") == whole
    packed = pack(whole)
    assert loaded(packed) == packed
    for broken in (packed[:-3], pack(whole[:1500]), packed[:50] + bytes(20) + packed[70:]):
        with pytest.raises(InvalidArgument):
            loaded(broken, "postgres:18")


@pytest.mark.parametrize("name", ["cluster.sql", "mariadb.sql"])
@pytest.mark.parametrize(
    ("mark", "end"), [(codecs.BOM_UTF8, b"\n"), (b"", b"\r\n"), (codecs.BOM_UTF8, b"\r\n")]
)
def test_a_script_from_windows_or_a_terminal(name, mark, end):
    assert loaded(mark + sample(name).replace(b"\n", end), IMAGES[name]) == sample(name)


@pytest.mark.parametrize(
    ("name", "image"),
    [
        *((name, "postgres:18") for name in (*FOR_OWN_COMMANDS, "mysql.sql", "mongodb.dump")),
        ("cluster.sql", "postgres:15"),
        ("cluster.sql", "mongo:8"),
        ("mysql.sql", "mariadb:11.4"),
        ("mariadb.sql", "mysql:9"),
    ],
)
def test_a_whole_dump_that_does_not_suit_the_tables_command(name, image):
    with pytest.raises(InvalidArgument):
        loaded(sample(name), image)


def test_an_unknown_format_is_only_for_a_command_of_ones_own():
    with pytest.raises(InvalidArgument):
        loaded(b"DROP DATABASE shop;", "postgres:18")
    with checked(io.BytesIO(b"rows"), service()) as dump:
        assert (dump.engine, dump.file.read()) == (None, b"rows")


def test_an_archive_names_the_collections_that_a_load_keeps():
    with checked(io.BytesIO(sample("mongodb.dump")), service("mongo:8")) as dump:
        assert sorted(dump.collections["shop"]) == ["empty", "last", "orders", "times"]


def test_a_pipe_is_read_to_its_end_first():
    reading, writing = os.pipe()
    with open(writing, "wb") as pipe:
        pipe.write(sample("converted.sql"))
    with open(reading, "rb") as pipe, checked(pipe, service("postgres:18")) as dump:
        assert (dump.engine, dump.file.read()) == (POSTGRES, sample("converted.sql"))


def test_a_dump_is_checked_after_any_number_of_accounts():
    whole = f"{ACCOUNT}CREATE USER app;\n".encode() * 5000 + sample("mysql.sql")
    assert loaded(whole, "mysql:9") == whole
    with pytest.raises(InvalidArgument):
        loaded(whole[:-50], "mysql:9")
