"""Checks a user's dump file before it is loaded.

Loading a dump drops databases, so the file must be complete, and must suit the service's database server.
"""

import bz2
import codecs
import gzip
import lzma
import os
import re
import shutil
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import IO, Any, NamedTuple

from cluster.databases.dumps import dumped_engine
from cluster.databases.recognition import image_name
from cluster.databases.scripts import ACCOUNT
from cluster.databases.table import MONGODB, MYSQL, POSTGRES, Engine
from cluster.errors import InvalidArgument
from cluster.spec import ServiceSpec
from shoal.backup import dump_archives

_SAMPLE_BYTES = 1 << 16
_UNPACKERS: dict[bytes, Callable[[IO[bytes]], Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ\0": lzma.open,
}
_SCRIPTS = (
    (
        POSTGRES,
        rb"--\n-- PostgreSQL database cluster dump\n",
        rb"PostgreSQL database cluster dump complete\n--",
    ),
    (POSTGRES, rb"--\n-- PostgreSQL database dump\n", rb"PostgreSQL database dump complete\n--"),
    (MYSQL, rb"(/\*.*\n)?-- (MySQL|MariaDB) dump ", rb"Dump completed.*"),
    (MYSQL, rb"-- The server has no database", rb"The server has no database\."),
)
"""For each kind of SQL dump: its database engine, and patterns for its first lines and its last comment."""
_NAMES_DATABASE = re.compile(
    rb"^(\\connect |USE `|-- PostgreSQL database cluster|-- The server has no)", re.M
)


class Dump(NamedTuple):
    """A checked dump. `file` is the input for the load command.

    `engine` is None if Shoal does not know the format.
    """

    file: IO[bytes]
    engine: Engine | None = None
    collections: dict[str, list[str]] | None = None
    """For a MongoDB archive, its collection names by database. None for other dumps."""


@contextmanager
def checked(given: IO[bytes], spec: ServiceSpec) -> Iterator[Dump]:
    """Check a dump file, and yield it ready for a service's load command. Raises InvalidArgument.

    Shoal's built-in load commands get the dump decompressed, and only if it suits the service's database. A
    user's own load command gets the original bytes, in any format.
    """
    with ExitStack() as stack:

        def temporary() -> IO[bytes]:
            return stack.enter_context(tempfile.TemporaryFile())

        try:
            if not given.seekable() or given.tell():
                shutil.copyfileobj(given, copy := temporary())
                given = copy
            if not given.seek(0, os.SEEK_END):
                raise InvalidArgument("the dump is empty")
            dump = _examined(_normalized(given, temporary))
        except (EOFError, ValueError, zlib.error, lzma.LZMAError):
            raise InvalidArgument("the dump is cut short or damaged, so nothing was loaded") from None
        except OSError as error:
            raise InvalidArgument(f"can't read the dump, or keep it in a temporary file: {error}") from None
        if (engine := dumped_engine(spec)) is None:
            dump = Dump(given, dump.engine)
        elif reason := _why_unsuitable(dump, engine, spec):
            raise InvalidArgument(f"nothing was loaded, because {reason}")
        dump.file.seek(0)
        yield dump


def _first_bytes(file: IO[bytes]) -> bytes:
    """Return a file's first bytes, after any lines with user accounts that Shoal put before a MySQL dump."""
    file.seek(0)
    while (start := file.readline(_SAMPLE_BYTES)).startswith(ACCOUNT.encode()):
        pass
    start += file.read(_SAMPLE_BYTES)
    file.seek(0)
    return start


def _normalized(file: IO[bytes], temporary: Callable[[], IO[bytes]]) -> IO[bytes]:
    """Return the dump decompressed, and without a byte order mark or CRLF line ends added by an editor.

    `temporary` creates a temporary file, for a dump that must be changed.
    """
    for magic, unpack in _UNPACKERS.items():
        if _first_bytes(file).startswith(magic):
            with unpack(file) as unpacked:
                shutil.copyfileobj(unpacked, file := temporary())
            break
    has_mark = (start := _first_bytes(file)).startswith(codecs.BOM_UTF8)
    has_crlf = bool(re.match(rb"(--|/\*).*\r\n", start.removeprefix(codecs.BOM_UTF8)))
    if has_mark or has_crlf:
        file.seek(len(codecs.BOM_UTF8) * has_mark)
        lines, file = file, temporary()
        file.writelines(each.replace(b"\r\n", b"\n") if has_crlf else each for each in lines)
    return file


def _examined(file: IO[bytes]) -> Dump:
    if (start := _first_bytes(file)).startswith(dump_archives.MONGODB_MAGIC):
        return Dump(file, MONGODB, dump_archives.mongodb_collections(file))
    if start.startswith(dump_archives.POSTGRES_MAGIC):
        return Dump(file, POSTGRES if dump_archives.walk_postgres_archive(file) else None)
    for engine, opening, closing in _SCRIPTS:
        if re.match(opening, start):
            file.seek(max(0, file.seek(0, os.SEEK_END) - _SAMPLE_BYTES))
            if not re.search(rb"(?m:^)-- %b\s*(\\unrestrict \w+\s*)?\Z" % closing, file.read()):
                raise EOFError
            return Dump(file, engine)
    return Dump(file)


def _why_unsuitable(dump: Dump, engine: Engine, spec: ServiceSpec) -> str:
    """Return why the built-in load command must not get this dump, or "" if the dump suits the service.

    The command would fail on an unsuitable dump, or load it into the wrong database.
    """
    start, image = _first_bytes(dump.file), spec.task_template.image
    by_hand = f"To load it unchecked, run `shoal exec {spec.name} COMMAND < FILE` with the database's client"
    if dump.engine is None:
        return (
            "the file does not begin as a dump that Shoal can check. If it is compressed with another "
            f"program than gzip, bzip2 or xz, unpack it first. {by_hand}"
        )
    if dump.engine is not engine:
        return f"the dump is of {dump.engine.name}, and {spec.name} runs {engine.name}"
    if start.startswith(dump_archives.POSTGRES_MAGIC):
        return (
            "the dump is in pg_dump's custom format. Convert it with `pg_restore --create --clean "
            "--if-exists -f dump.sql FILE`, and load dump.sql"
        )
    if engine is not MONGODB and not _NAMES_DATABASE.search(start):
        options = "--create --clean --if-exists" if engine is POSTGRES else "--databases"
        return f"the dump does not say which database it is of. Take it again with `{options}`. {by_hand}"
    # Such a dump may drop a database, and then fail to create it with a collation or an option.
    if engine is MYSQL and (server := re.search(rb"^-- Server version.*", start, re.MULTILINE)):
        product, other = ("MariaDB", "mysql") if b"MariaDB" in server[0] else ("MySQL", "mariadb")
        if image_name(image) == other:
            return f"the dump is of {product}, and {spec.name} runs {other}. {by_hand}"
    if engine is POSTGRES and (dumper := re.search(rb"^-- Dumped by pg_dump version (\d+)", start, re.M)):
        runs = re.search(engine.major_in_tag, image.partition("@")[0].rpartition("/")[2])
        if runs and float(runs[1]) < int(dumper[1]):
            return f"the dump is for PostgreSQL {int(dumper[1])}, and {spec.name} runs {runs[1]}. {by_hand}"
    return ""
