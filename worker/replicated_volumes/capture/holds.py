"""Implements database holds, during which PostgreSQL discards none of its write-ahead log.

A hold is a connection to the database, so it ends if shoald dies. The containers keep running during a hold.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path

from cluster.databases.scripts import POSTGRES_SESSION
from cluster.databases.table import POSTGRES
from cluster.errors import NotFound
from worker.replicated_volumes import disk
from worker.replicated_volumes.capture.messages import Database
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.runtime.commands.session import STDOUT, Session
from worker.volumes.databases import engine_of_process

ANSWER_SECONDS = 900.0
"""The timeout for a database's answer. It is long because PostgreSQL first writes a checkpoint."""
_MAX_ANSWER = 1 << 16
_DONE = b"shoal-done\n"
# The slot keeps the log, and goes with the session. Earlier versions lack some of the timeouts.
_BEGIN = r"""
SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'statement_timeout', 'transaction_timeout', 'lock_timeout');
SELECT current_setting('server_version_num')::int >= 150000 AS is_new, pg_is_in_recovery() AS is_standby \gset
\if :is_standby
DO $$ BEGIN RAISE 'the server is a standby'; END $$;
\endif
SELECT slot_name
    FROM pg_create_physical_replication_slot('shoal_backup_' || pg_backend_pid(), true, true) \gset
\if :is_new
SELECT pg_backup_start('shoal', true);
\else
SELECT pg_start_backup('shoal', true, false);
\endif
"""
_END = r"""
\if :is_new
SELECT encode(convert_to(labelfile, 'UTF8'), 'hex') FROM pg_backup_stop(false);
\else
SELECT encode(convert_to(labelfile, 'UTF8'), 'hex') FROM pg_stop_backup(false, false);
\endif
"""
_HAS_LOG = "SELECT restart_lsn IS NOT NULL FROM pg_replication_slots WHERE slot_name = :'slot_name';"


def check_room(folder: Path) -> None:
    """Raise CopyFailed if the disk is too full to let a held database's write-ahead log grow further. Blocks.

    Shoal normally keeps a reserve free on each disk (see `disk.spare`). The capture's temporary copies may
    have taken all other space, so the log may use half of that reserve.
    """
    status = os.statvfs(folder)
    if status.f_blocks and status.f_bavail * status.f_frsize < -disk.spare(folder):
        raise CopyFailed("the volume's disk has too little room for the database's log")


class Hold:
    """An active hold: a non-exclusive base backup in a psql session.

    See "Using the Low Level API" in PostgreSQL's manual. The methods raise CopyFailed if the hold has ended
    unexpectedly.
    """

    def __init__(self, session: Session, output: AsyncIterator[tuple[int, bytes]], path: bytes) -> None:
        self._session, self._output, self._path = session, output, path

    async def ask(self, statements: str) -> bytes:
        """Run statements in the session, and return what they print."""
        await self._session.write(f"{statements}\n\\echo {_DONE.decode()}".encode())
        answer = complaint = b""
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                async for stream, data in self._output:
                    if stream != STDOUT:
                        complaint = (complaint + data)[-_MAX_ANSWER:]
                    elif (answer := (answer + data)[-_MAX_ANSWER:]).endswith(_DONE):
                        return answer.removesuffix(_DONE).strip()
        raise CopyFailed(self._session.failure or _last_line(complaint) or "PostgreSQL does not answer")

    async def finish_reading(self) -> dict[bytes, bytes]:
        """Tell the server that its data files have been read. Return extra files, as content by path."""
        try:
            return {os.path.join(self._path, b"backup_label"): bytes.fromhex((await self.ask(_END)).decode())}
        except ValueError as error:
            raise CopyFailed("PostgreSQL's answer can't be read") from error

    async def check(self) -> None:
        """Raise CopyFailed unless the server has kept its log from the start of the hold until now."""
        if await self.ask(_HAS_LOG) != b"t":
            raise CopyFailed("PostgreSQL has deleted its log, because of max_slot_wal_keep_size")

    async def give_up(self) -> None:
        """End the hold early, so that the server may delete its log. Never raises an error."""
        await self._session.close_input()


@asynccontextmanager
async def hold(local: LocalVolumes, name: str, database: Database) -> AsyncIterator[Hold]:
    """Make a database in the volume `name` keep its log during the block. Raises ShoalError, OSError."""
    id, data, programs = await blocking(_server_of, local, local.running(name), database)
    await local.runtime.exec_turn(id)
    command = ("sh", "-c", POSTGRES_SESSION, "sh", data, programs)
    # As the files' owner, whom the server may admit without a password.
    session = local.runtime.open_exec(id, command, user=f"{database.uid}:{database.gid}", cwd="/", stdin=True)
    try:
        async with aclosing(session.output()) as output:
            postgres = Hold(session, output, database.path)
            await postgres.ask(_BEGIN)
            yield postgres
    finally:
        await session.leave()


def _server_of(local: LocalVolumes, ids: list[str], database: Database) -> tuple[str, str, str]:
    """Find the container whose PostgreSQL server runs on `database`. Raises NotFound.

    Return the container's id, and the paths of the data folder and of the server's programs inside the
    container.
    """
    for id in ids:
        for pid in sorted(processes_of(local, id)):
            with suppress(OSError):  # the process has ended
                status = os.stat(f"/proc/{pid}/cwd")
                is_there = (status.st_dev, status.st_ino) == (database.device, database.inode)
                if is_there and engine_of_process(pid) is POSTGRES:
                    return (
                        id,
                        os.readlink(f"/proc/{pid}/cwd"),
                        os.path.dirname(os.readlink(f"/proc/{pid}/exe")),
                    )
    raise NotFound("no server runs on it")


def processes_of(local: LocalVolumes, id: str) -> set[int]:
    """Return the process ids of a container, or an empty set if the container has ended."""
    with suppress(NotFound):
        hierarchies, path = local.runtime.cgroup(id)
        return hierarchies.processes(path) - {0}
    return set()


def _last_line(said: bytes) -> str:
    return said.decode(errors="replace").strip().rpartition("\n")[2][-200:]
