"""Stores the parts of a backup one after the other. A part that fails does not stop the other parts."""

import asyncio
import contextlib
import logging
from collections import Counter, deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, TypeVar

from msgspec.structs import replace

from cluster.cancellation import race
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.objects.backup import (
    CANCELLED,
    BackupProgress,
    BackupSettings,
)
from cluster.seams import SECOND
from cluster.values.quantities import duration_text
from cluster.values.task_output import quote_of
from manager.backup.manifest import (
    LAYERED_VERSION,
    VERSION,
    DumpPart,
    ImagePart,
    Manifest,
    Missing,
    Stored,
    VolumePart,
)
from shoal.backup.layers import EarlierParts
from shoal.backup.manifest import STATE_FILE, tags
from shoal.backup.restic import Repository
from shoal.backup.restic_process import ResticError
from shoal.backup.settings import Opened

log = logging.getLogger("shoal.daemon.backup")

SILENCE_SECONDS = 3600.0
"""A part fails if its node or its dump command sends nothing for this long."""
ATTEMPTS = 3
"""The most attempts to store a volume whose database restarts, or a stack that is deployed meanwhile."""
UNSAVED = "unsaved:"
T = TypeVar("T")
_Part = VolumePart | ImagePart | DumpPart


@dataclass
class Destination:
    """The repository and helper functions that are passed to a `Capture`.

    A `Capture` is a function that stores several volumes in one call, as archives and file indexes. It sets
    `culprit` to the name of the volume that it is working on, so that a failure is attributed to that volume.
    """

    repository: Repository
    earlier: EarlierParts
    store: Callable[[str, AsyncIterator[bytes]], Awaitable[Stored]]
    now: Callable[[], int]
    culprit: str = ""


Capture = Callable[[Sequence[VolumePart], Destination], Awaitable[list[VolumePart]]]


class Source(NamedTuple):
    """One part to back up.

    `read` yields its bytes, `file` is its file name in restic, `what` describes it in messages, and `part` is
    its entry for the manifest.
    """

    part: VolumePart | ImagePart | DumpPart
    what: str
    file: str
    read: Callable[[], AsyncIterator[bytes]]
    save: Callable[[], Awaitable[None]] | None = None
    """If set, called before the volume is read, to make its server (Redis) write in-memory data to disk."""
    capture: Capture | None = None
    """If set, stores the volume instead of `read`. Sources that share a capture are stored by one call."""


class Inventory(NamedTuple):
    """The parts that a backup is to store, those that can't be read, and the data that is left out."""

    sources: list[Source]
    failed: list[Missing]
    left_out: list[Missing]
    released: Callable[[], Awaitable[set[str]]] | None = None
    """If set, returns the stacks whose service names or images have changed since the state was saved."""

    def of_stack(self, stack: str) -> "Inventory":
        """Return an inventory with only the entries that belong to `stack`."""
        return Inventory(
            [each for each in self.sources if each.part.stack == stack],
            [each for each in self.failed if each.stack == stack],
            [each for each in self.left_out if each.stack == stack],
            self.released,
        )


class Contents(Protocol):
    """The interface through which a backup reads the cluster's data. Every method may raise ShoalError."""

    def state(self, passphrase: str) -> AsyncIterator[bytes]:
        """Yield the managers' state, encrypted."""

    async def inventory(self) -> Inventory:
        """List the volumes, dumps and images to store, and the data that cannot be read or is left out."""


@dataclass
class Control:
    """Shared by a run and the task that monitors it: the run sets `progress`, and stops once `cancelled`."""

    progress: BackupProgress | None = None
    cancelled: asyncio.Event = field(default_factory=asyncio.Event)

    def begin(self, part: str, now: int, number: int = 0, total: int = 0) -> int:
        """Set `progress` to say that work on `part` (`number` of `total`) began at `now`. Return `now`."""
        self.progress = BackupProgress(part=part, since=now, number=number, total=total)
        return now

    async def unless_cancelled(self, work: Awaitable[T]) -> T:
        """Return the work's result. Raises Conflict if the run is cancelled first."""
        task = asyncio.ensure_future(work)
        if await race(task, self.cancelled.wait()):
            raise Conflict(CANCELLED)
        return task.result()


@dataclass
class _Progress:
    """The parts that a backup has stored or failed to store so far.

    The `outdated` stacks were deployed during the backup, so their parts must be stored again.
    """

    parts: dict[str, _Part] = field(default_factory=dict)
    unsaved: dict[str, list[Missing]] = field(default_factory=dict)
    failed: list[Missing] = field(default_factory=list)
    outdated: set[str] = field(default_factory=set)
    dumping: Counter[str] = field(default_factory=Counter)

    def remaining(self, sources: Sequence[Source]) -> list[Source]:
        """Forget the stored and failed parts of the `outdated` stacks, and return the untried `sources`."""
        for key in [key for key, part in self.parts.items() if part.stack in self.outdated]:
            del self.parts[key], self.unsaved[key]
        self.failed = [each for each in self.failed if each.stack not in self.outdated]
        for stack in self.outdated:
            del self.dumping[stack]
        tried = {*self.parts, *(each.key for each in self.failed)}
        return [each for each in sources if each.part.key not in tried]


@dataclass(frozen=True)
class Storing:
    """Writes the parts of one backup to the repository. `Run` describes the fields."""

    id: str
    cluster_id: str
    settings: BackupSettings
    opened: Opened
    now: Callable[[], int]
    control: Control
    stack: str
    is_damaged: bool = False

    async def store_all(self, contents: Contents, line: str = "") -> Manifest:
        """Store all parts, and return the manifest, which the caller must still store. Raises ShoalError.

        If a stack is deployed meanwhile, the saved state would name images that do not fit the saved data.
        The state and that stack's parts are then stored again, up to `ATTEMPTS` times in all.

        `line` identifies this cluster's history of backups, as opposed to that of a clone of the cluster.
        Large volumes reuse archives (layers) only from earlier backups of the same line.
        """
        earlier = EarlierParts(self.opened, self.cluster_id, is_damaged=self.is_damaged, line=line)
        done = _Progress()
        for attempt in range(1, ATTEMPTS + 1):
            time = self._begin("the cluster's state")
            state = await self._store(STATE_FILE, contents.state(self.settings.store.passphrase))
            self._begin("the list of volumes")
            inventory = await contents.inventory()
            if self.stack:
                inventory = inventory.of_stack(self.stack)
            await self._store_sources(contents, done.remaining(inventory.sources), earlier, done)
            if attempt == ATTEMPTS or not (stacks := await _deployed_meanwhile(inventory)):
                break
            log.info("stacks are backed up again after their release", extra={"stacks": sorted(stacks)})
            done.outdated = stacks
        parts = done.parts.values()
        volumes = tuple(each for each in parts if isinstance(each, VolumePart))
        return Manifest(
            version=LAYERED_VERSION if any(each.layers for each in volumes) else VERSION,
            id=self.id,
            cluster_id=self.cluster_id,
            time=time,
            state=state,
            volumes=volumes,
            images=tuple(each for each in parts if isinstance(each, ImagePart)),
            dumps=tuple(each for each in parts if isinstance(each, DumpPart)),
            failed=tuple(each for each in (*inventory.failed, *done.failed) if each.key not in done.parts),
            left_out=(*inventory.left_out, *(each for own in done.unsaved.values() for each in own)),
            stack=self.stack,
        )

    async def _store_sources(
        self, contents: Contents, sources: Sequence[Source], earlier: EarlierParts, done: _Progress
    ) -> None:
        waiting = deque(_batches(sources))
        listed, finished = {each.part.key for each in sources}, 0
        attempts: Counter[str] = Counter()
        while waiting:
            batch = waiting.popleft()
            self._begin(", ".join(each.what for each in batch), finished + 1, len(sources))
            unsaved = {each.part.key: await self._save(each, done.dumping) for each in batch}
            destination = Destination(self.opened.repository, earlier, self._stream, self.now)
            try:
                parts = await self._store_batch(batch, destination, done.dumping)
            except ResticError:
                raise
            except (ShoalError, OSError) as error:
                source = next((each for each in batch if _name_of(each) == destination.culprit), batch[0])
                others = [each for each in batch if each is not source]
                attempts[source.part.key] += 1
                if (moved := await _after_move(contents, batch, listed)) != batch:
                    listed.update(each.part.key for each in moved)
                    waiting.extendleft(reversed(_batches(moved)))
                elif _is_conflict(source, error) and attempts[source.part.key] < ATTEMPTS:
                    log.info("a volume is read again", extra={"volume": source.what, "error": str(error)})
                    waiting.appendleft(batch)
                else:
                    done.failed.append(_missing(source, error))
                    waiting.extendleft([others] if others else [])
                    finished += 1
                continue
            finished += len(batch)
            for part in parts:
                done.parts[part.key], done.unsaved[part.key] = part, unsaved[part.key]
                if isinstance(part, VolumePart):
                    earlier.note(part.key, part)

    async def _store_batch(
        self, batch: Sequence[Source], destination: Destination, dumping: Counter[str]
    ) -> Sequence[_Part]:
        source, begun = batch[0], self.now()
        if source.capture is not None:
            volumes = [each.part for each in batch if isinstance(each.part, VolumePart)]
            async with _deadline(self.settings.limits.timeout * len(batch), "it", "--part-timeout"):
                return await source.capture(volumes, destination)
        part = replace(source.part, stored=await self._store_part(source, dumping))
        return [part if isinstance(part, ImagePart) else replace(part, time=begun)]

    def _begin(self, part: str, number: int = 0, total: int = 0) -> int:
        return self.control.begin(part, self.now(), number, total)

    async def _save(self, source: Source, dumping: Counter[str]) -> list[Missing]:
        """If a Redis server uses the volume, make the server write its in-memory data to disk.

        Return [] on success, or if there is nothing to do. On failure, return one entry for the manifest that
        reports the in-memory data as left out; the caller still stores the volume. The time spent is added to
        the stack's total in `dumping`, which the dump timeout limits.
        """
        if source.save is None:
            return []
        try:
            async with self._dump_time(source, dumping):
                await source.save()
        except (ShoalError, OSError) as error:
            what = f"data that Redis had not yet saved to {source.what}"
            reason = str(error) or type(error).__name__
            return [Missing(UNSAVED + source.part.key, what, reason, stack=source.part.stack)]
        return []

    async def _store_part(self, source: Source, dumping: Counter[str]) -> Stored:
        if not isinstance(source.part, DumpPart):
            return await self._store(source.file, source.read())
        async with self._dump_time(source, dumping):
            return await self._stream(source.file, source.read(), self.settings.limits.dump_size)

    @contextlib.asynccontextmanager
    async def _dump_time(self, source: Source, dumping: Counter[str]) -> AsyncIterator[None]:
        """Raise Unavailable if the `async with` block outlasts what is left of its stack's dump timeout.

        All dumps of a stack share one timeout. `dumping` has the ns that each stack has used so far, and is
        updated.
        """
        owner, begun, limits = source.part.stack or source.part.key, self.now(), self.settings.limits
        try:
            async with _deadline(limits.dump_timeout, "its stack's dumps", "--dump-timeout", dumping[owner]):
                yield
        finally:
            dumping[owner] += self.now() - begun

    async def _store(self, file: str, chunks: AsyncIterator[bytes]) -> Stored:
        async with _deadline(self.settings.limits.timeout, "it", "--part-timeout"):
            return await self._stream(file, chunks)

    async def _stream(self, file: str, chunks: AsyncIterator[bytes], max_size: int | None = None) -> Stored:
        def count(size: int) -> None:
            if max_size is not None and size > max_size:
                raise Unavailable(
                    f"the dump is larger than {max_size:,} bytes. Raise the limit with `shoal backup setup "
                    "--dump-size`"
                )
            self.control.progress = self.control.progress and replace(self.control.progress, size=size)

        return await self.opened.repository.store(
            file, _monitored(chunks, count), tags(self.cluster_id, self.id)
        )


def _is_conflict(source: Source, error: Exception) -> bool:
    """Return whether a volume's read failed with Conflict, as when its database restarts. A retry may work.

    The HTTP status is compared, because an error's type is lost between nodes.
    """
    return isinstance(source.part, VolumePart) and getattr(error, "status", 0) == Conflict.status


def _name_of(source: Source) -> str | None:
    return source.part.name if isinstance(source.part, VolumePart) else None


def _missing(source: Source, error: Exception) -> Missing:
    reason = str(error) or type(error).__name__
    missing = Missing(source.part.key, source.what, reason, quote_of(error), source.part.stack)
    if isinstance(source.part, VolumePart):
        return replace(missing, slots=source.part.slots, node_id=source.part.node_id)
    return missing


async def _deployed_meanwhile(inventory: Inventory) -> set[str]:
    """Return the inventory's stacks whose service names or images have changed since the state was saved.

    Return an empty set if the changes can't be determined.
    """
    with contextlib.suppress(ShoalError):  # the backup is worth keeping without the answer
        if inventory.released is not None:
            return {each.part.stack for each in inventory.sources} & await inventory.released()
    return set()


def _batches(sources: Sequence[Source]) -> list[list[Source]]:
    """Split the sources into batches that are each stored by one call, keeping their order.

    Sources with the same `capture` form one batch. A source without a `capture` is a batch of its own.
    """
    batches: dict[object, list[Source]] = {}
    for each in sources:
        batches.setdefault(each.capture or id(each), []).append(each)
    return list(batches.values())


async def _after_move(contents: Contents, batch: list[Source], listed: set[str]) -> list[Source]:
    """Return `batch`, with each volume that has moved to another node replaced by its source on that node.

    Moves are found in a fresh inventory. A source there replaces a volume of `batch` if both have the same
    name and share a replica slot, and the source's key is not among the already known keys, `listed`.
    """
    if not any(isinstance(each.part, VolumePart) and each.part.slots for each in batch):
        return batch
    try:
        candidates = [each for each in (await contents.inventory()).sources if each.part.key not in listed]
    except (ShoalError, OSError):  # the part's own error says more
        return batch
    return [next((new for new in candidates if _is_same_data(old.part, new.part)), old) for old in batch]


def _is_same_data(old: _Part, new: _Part) -> bool:
    if not (isinstance(old, VolumePart) and isinstance(new, VolumePart)):
        return False
    return new.name == old.name and not set(new.slots).isdisjoint(old.slots)


@contextlib.asynccontextmanager
async def _deadline(limit: int, who: str, option: str, spent: int = 0) -> AsyncIterator[None]:
    late = Unavailable(
        f"{who} took longer than {duration_text(limit)}. Raise the limit with `shoal backup setup {option}`"
    )
    if spent >= limit:
        raise late
    try:
        async with asyncio.timeout((limit - spent) / SECOND) as timeout:
            yield
    except TimeoutError as error:
        if timeout.expired():
            raise late from error
        raise


async def _monitored(
    chunks: AsyncIterator[bytes], count: Callable[[int], None]
) -> AsyncGenerator[bytes, None]:
    """Yield the chunks, and call `count` with the total size so far.

    Raises Unavailable if the stream is empty or stalls.
    """
    size = 0
    try:
        while True:
            async with asyncio.timeout(SILENCE_SECONDS):
                chunk = await anext(chunks, None)
            if chunk is None:
                break
            count(size := size + len(chunk))
            yield chunk
    except TimeoutError as error:
        raise Unavailable("the transfer timed out because no more data arrived") from error
    finally:
        if isinstance(chunks, AsyncGenerator):
            await chunks.aclose()
    if not size:
        raise Unavailable("it produced no data")
