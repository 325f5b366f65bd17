"""Today's code opens a manager's files and a backup that each release wrote."""

import asyncio
import random
import shutil
from base64 import b64decode
from pathlib import Path

import pytest
from cluster.objects.stacks.project_config import RECORD
from manager.stacks.earlier_records import is_record
from manager.stacks.migration import migrate
from msgspec.structs import replace

from cluster.objects import (
    ClusterImage,
    Config,
    DataClaim,
    Deployment,
    DeploymentStep,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    Variables,
)
from cluster.objects.formats import NEWEST_FORMAT
from cluster.seams import SECOND, SystemClock
from manager.backup.file import read_backup
from manager.backup.restore import ManagerAddresses, restore
from manager.raft import Raft, TlsMaterial
from manager.raft.storage.disk import SystemDisk
from manager.stacks.records import all_stacks
from manager.store import Store, Transaction, View
from manager.store.format import cluster_format
from tests.stored.record_state import STATE
from tests.support.released_state import NOTICE, PAGE, PASSPHRASE, PASSWORDS, SECRET, WORDS, WORKING
from tests.support.releases import FIFTH, FORMATS, FOURTH, RECORDED_BY, RELEASES, THIRD, since

PLACE = ManagerAddresses("192.0.2.11:2377", "192.0.2.11")


async def opened(folder: Path, node_id: str, cluster_id: str, tls: TlsMaterial) -> View:
    """Return the state of a cluster's only manager, once it leads."""
    clock = SystemClock()
    store = Store(clock, random.Random(1))
    raft = Raft(
        node_id=node_id,
        cluster_id=cluster_id,
        address=PLACE.advertise,
        directory=folder,
        state_machine=store,
        tls=tls,
    )
    store.bind(raft)
    await raft.start()
    try:
        while not raft.is_leader:
            await clock.sleep(SECOND // 100)
        await raft.read_barrier()
        return store.view()
    finally:
        await raft.stop()


def test_only_releases_are_recorded() -> None:
    assert {folder.name for folder in STATE.iterdir()} == set(RECORDED_BY.values())


@pytest.mark.parametrize("release", RELEASES)
async def test_state_and_backup_of_a_release_open_whole(release: str, tmp_path: Path) -> None:
    with (STATE / RECORDED_BY[release] / "backup").open("rb") as file:
        backup = read_backup(file.read, PASSPHRASE)
    made = await asyncio.to_thread(
        restore, backup, PLACE, tmp_path / "restored", SystemDisk(), SystemClock(), random.Random(2)
    )
    tls = TlsMaterial(*made.identity)
    shutil.copytree(STATE / RECORDED_BY[release] / "raft", tmp_path / "raft")
    specs = {service.spec.name: service.spec for service in backup.view.all(Service)}
    assert specs["working"].labels == WORKING
    refused = "shoal.failover.after" not in specs["nonsense"].labels
    assert refused == (release in since(THIRD))
    assert specs["nonsense"].labels.get("shoal.failover.after", "non sense?") == "non sense?"
    secrets = {SECRET, PASSWORDS} if release in since(THIRD) else {SECRET}
    for folder, node_id in (("raft", backup.head.node_id), ("restored", made.node_id)):
        view = await opened(tmp_path / folder, node_id, backup.cluster.id, tls)
        assert {service.spec.name: service.spec for service in view.all(Service)} == specs
        assert {b64decode(secret.spec.data).decode() for secret in view.all(Secret)} == secrets
        configs = [config for config in view.all(Config) if not config.spec.name.endswith(f"_{RECORD}")]
        assert [b64decode(config.spec.data) for config in configs] == [PAGE.encode()]
        assert cluster_format(view) == FORMATS[release]
        if release in since(THIRD):
            check_what_the_third_brought(view)
        if release in since(FOURTH):
            check_what_the_fourth_brought(view)
        if release == FOURTH:  # later formats keep these values in the stack
            assert [(each.stack, each.values) for each in view.all(Variables)] == [
                ("blog", {"WORD": WORDS[-1]})
            ]
        if release in since(FIFTH):
            check_what_the_fifth_brought(view)
        check_finalizing(view, release)


def check_finalizing(view: View, release: str) -> None:
    tx, before = Transaction(view), all_stacks(view)
    tx.update(replace(tx.cluster(), format=NEWEST_FORMAT.value))
    for stack in before:
        migrate(tx, stack.id)
    assert all_stacks(tx) == before
    assert not any(map(is_record, (*tx.all(Config), *tx.all(Variables))))
    assert list(tx.all(Service)) == list(view.all(Service))
    expected = {
        THIRD: {"shop": ("plain", {})},
        FOURTH: {"shop": ("safe", {}), "blog": ("safe", {"WORD": WORDS[-1]})},
        FIFTH: {"shop": ("safe", {}), "blog": ("safe", {"WORD": WORDS[-1]}), "forum": ("safe", {})},
    }
    assert {each.id: (each.defaults, each.variables) for each in tx.all(Stack)} == expected.get(release, {})
    assert all(each.project.marks and each.project.origin for each in tx.all(Stack))


def check_what_the_fifth_brought(view: View) -> None:
    assert view.get(Stack, "blog").variables == {"WORD": WORDS[-1]}
    forum = view.get(Stack, "forum")
    assert forum.maintenance.message == NOTICE
    assert [list(each.feeds) for each in forum.inputs["forum_app"].inputs if each.kind == "env-file"] == [
        ["THEME"]
    ]
    assert view.by_name(Service, "forum_app").spec.labels["shoal.http.compress"] == "true"
    (claim,) = view.all(DataClaim)
    assert claim.mark is not None


def check_what_the_fourth_brought(view: View) -> None:
    releases = {each.id: each for each in view.all(Deployment) if each.stack == "blog"}
    assert sorted((each.number, each.status, each.safe) for each in releases.values()) == [
        (1, "deployed", True),
        (2, "deployed", True),
    ]
    assert {
        releases[step.deployment_id].number: list(step.service.task_template.container_spec.env)
        for step in view.all(DeploymentStep)
        if step.service and step.service.name == "blog_app"
    } == {number: [f"WORD={word}"] for number, word in enumerate(WORDS, 1)}
    assert [(each.service_name, each.source, each.used) for each in view.all(DataClaim)] == [
        ("blog_db", "blog_posts", True)
    ]


def check_what_the_third_brought(view: View) -> None:
    cluster = view.cluster()
    assert cluster is not None
    users = {user.name: (user.role, len(user.token), user.lifetime) for user in cluster.users}
    assert users == {"ann": ("viewer", 64, 0), "bob": ("admin", 64, SECOND)}
    assert [(quota.stack, quota.tasks) for quota in cluster.quotas] == [("shop", 5)]
    assert [(each.url, each.include_output) for each in cluster.channels] == [("http://127.0.0.1:9/", False)]
    assert [(image.stack, len(image.holders)) for image in view.all(ClusterImage)] == [("shop", 1)]
    assert [(volume.id, volume.service_name) for volume in view.all(ReplicatedVolume)] == [
        ("copied", "replicated")
    ]
