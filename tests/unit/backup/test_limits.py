"""No part holds up a backup beyond its limits, and a cancelled backup keeps nothing."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.errors import Conflict
from cluster.objects.backup import CANCELLED, GAVE_WAY, BackupSettings, PartLimits, ended_by
from manager.backup.manifest import DumpPart, Stored
from shoal.backup.run import Run
from shoal.backup.storing import Source
from tests.unit.backup.runs import HOUR, Contents, Sink, confirm


class WithDumps(Contents):
    """The cluster also has these dumps, by STACK_SERVICE."""

    def __init__(self, **dumps):
        super().__init__()
        self.dumps = dumps

    async def inventory(self):
        inventory = await super().inventory()
        for name, read in self.dumps.items():
            part = DumpPart(service=name, stack=name.partition("_")[0], stored=Stored("", 0, ""))
            inventory.sources.append(Source(part, name, name, read))
        return inventory


async def endless():
    while True:
        yield b"."
        await asyncio.sleep(0)


async def short():
    yield b"rows"


def run(now=int, repository=None, **limits):
    opened = SimpleNamespace(repository=repository or Sink())
    return Run("b", "c", BackupSettings(limits=PartLimits(**limits)), opened, now, confirm, after_break=True)


@pytest.mark.parametrize(
    ("limits", "reason"),
    [
        (
            {"dump_size": 100},
            "the dump is larger than 100 bytes. Raise the limit with `shoal backup setup --dump-size`",
        ),
        (
            {"dump_timeout": 1000},
            "its stack's dumps took longer than 1µs. Raise the limit with `shoal backup setup "
            "--dump-timeout`",
        ),
    ],
)
async def test_an_endless_dump_fails_alone(limits, reason):
    result = await run(**limits).back_up(WithDumps(ann_db=endless, bob_db=short))
    assert (result.warnings, [each.name for each in result.volumes]) == ((f"ann_db: {reason}",), ["db"])


async def test_more_services_give_a_stack_no_more_time():
    time = [0]

    async def slow():
        time[0] += HOUR
        yield b"rows"

    contents = WithDumps(ann_a=slow, ann_b=short, bob_a=short)
    assert (await run(lambda: time[0], dump_timeout=HOUR).back_up(contents)).failed == ("dump:ann_b",)


async def test_a_volume_that_never_ends_fails_alone():
    contents = WithDumps(bob_db=short)
    contents.stream = lambda name: endless() if name == "db" else short()
    assert (await run(timeout=1000).back_up(contents)).failed == ("local db n",)


def test_a_run_that_was_told_to_stop_has_not_failed():
    assert ended_by(CANCELLED) == "was stopped: it was cancelled"
    assert ended_by(GAVE_WAY).startswith("was stopped: it gave way to a restore")
    assert ended_by("no room") == "failed: no room"


async def test_a_backup_that_is_cancelled_once_it_is_stored_has_no_errors():
    class Repository(Sink):
        async def every_snapshot(self):
            backup.control.cancelled.set()
            await asyncio.Event().wait()

    backup = run(repository=Repository())
    result = await backup.back_up(WithDumps())
    assert (result.warnings, result.complete) == ((), True)


async def test_a_cancelled_backup_ends_its_dump_and_stores_no_manifest():
    events = []

    class Repository(Sink):
        async def store(self, name, chunks, tags):
            events.append(name)
            return await super().store(name, chunks, tags)

        async def every_snapshot(self):
            events.append("tidied")
            return await super().every_snapshot()

    async def hanging():
        try:
            yield b"some"
            events.append((backup.control.progress.part, backup.control.progress.size))
            backup.control.cancelled.set()
            await asyncio.Event().wait()
        finally:
            events.append("ended")

    backup = run(repository=Repository())
    with pytest.raises(Conflict, match=CANCELLED):
        await backup.back_up(WithDumps(ann_db=hanging))
    assert events == ["cluster.backup", "db.tar", "ann_db", ("ann_db", 4), "ended", "tidied"]
