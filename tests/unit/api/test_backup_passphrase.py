"""The managers take a new passphrase only while nothing needs the old one."""

import pytest
from msgspec.structs import replace

from cluster.objects.backup import BackupRun, Backups, BackupSettings
from cluster.objects.restore import Restore
from manager.api.access import cluster_of
from tests.unit.api.manager import Api
from tests.unit.backup.runs import STORE

RECORD = Backups(settings=BackupSettings(store=STORE, repository_id="r"), since=5, stored_at=7)
SWITCH = {"RepositoryId": "r", "Old": STORE.passphrase, "New": "another passphrase"}
PATH = "/shoal/backup/settings/passphrase"


async def given(api: Api, **fields: object) -> None:
    await api.manager.store.update(lambda tx: tx.update(replace(cluster_of(tx), **fields)))


async def test_only_the_passphrase_changes(api: Api) -> None:
    await given(api, backups=RECORD)
    await api.ok("POST", PATH, SWITCH)
    settings = replace(RECORD.settings, store=replace(STORE, passphrase=SWITCH["New"]))
    assert cluster_of(api.manager.store.view()).backups == replace(RECORD, settings=settings)


@pytest.mark.parametrize(
    ("fields", "changes", "status"),
    [
        ({"backups": None}, {}, 404),
        ({"backups": replace(RECORD, running=BackupRun(id="b"))}, {}, 409),
        ({"backups": replace(RECORD, paused=True)}, {}, 409),
        ({"restore": Restore(subject="stack shop", backup="b", run="r")}, {}, 409),
        ({}, {"Old": "an earlier passphrase"}, 409),
        ({}, {"RepositoryId": "other"}, 409),
        ({}, {"New": "short"}, 400),
    ],
)
async def test_a_refused_change_leaves_the_record(
    api: Api, fields: dict[str, object], changes: dict[str, str], status: int
) -> None:
    await given(api, **{"backups": RECORD} | fields)
    before = cluster_of(api.manager.store.view()).backups
    assert (await api("POST", PATH, SWITCH | changes))[0] == status
    assert cluster_of(api.manager.store.view()).backups == before
