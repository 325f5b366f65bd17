"""Today's code opens and migrates the managers' files and the backups that each release wrote."""

import asyncio
import random
import shutil
from base64 import b64decode
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.extensions.container import privilege_labels
from cluster.objects import (
    AuditRecord,
    ClusterImage,
    Config,
    DataClaim,
    Deployment,
    DeploymentStep,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    StackExpiry,
    StoreObject,
    Task,
    Variables,
)
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from cluster.rbac import digest
from cluster.seams import SECOND, SystemClock
from manager.backup.reading import read_backup
from manager.backup.restore import ManagerAddresses, restore
from manager.keys.locks import Lock, parse_unlock_key
from manager.migrations.chain import migrate, migrated
from manager.raft import Raft, TlsMaterial
from manager.raft.storage.disk import SystemDisk
from manager.store import Store, View, snapshot
from manager.store.tables import KINDS
from manager.task_versions import dirty
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer
from tests.stored import machines
from tests.stored.machines import CONFIG, PASSPHRASE, SECRET, Facts
from tests.stored.record_state import NOTICE, PASSWORDS, STATE, WORDS, WORKING
from tests.support.releases import FORMATS, RECORDED_BY, RELEASES

PLACE = ManagerAddresses("192.0.2.11:2377", "192.0.2.11")
MANAGERS = [f"state/{RECORDED_BY[release]}" for release in RELEASES]
MACHINES = [f"machines/{name}" for name in machines.names()]


class Recorded(NamedTuple):
    facts: Facts
    stored: View
    """The state in the manager's files, before any migration."""
    restored: View
    """The state of a manager that was restored from the backup."""


async def opened(folder: Path, node_id: str, cluster_id: str, tls: TlsMaterial, unlock_key: str) -> View:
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
        locks=[Lock(parse_unlock_key(unlock_key))] if unlock_key else (),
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


_opened: dict[str, Recorded] = {}


@pytest.fixture
async def recorded(name: str, tmp_path: Path) -> Recorded:
    if name in _opened:
        return _opened[name]
    kind, commits = name.split("/")
    if kind == "machines":
        facts = machines.unpack_files(commits, tmp_path, ("backup", "data/swarm/raft/"))
        raft = tmp_path / "data/swarm/raft"
    else:
        shutil.copytree(STATE / commits, tmp_path, dirs_exist_ok=True)
        facts, raft = Facts(format=FORMATS[commits], born_in=FORMATS[commits]), tmp_path / "raft"
    with (tmp_path / "backup").open("rb") as file:
        backup = read_backup(file.read, PASSPHRASE)
    made = await asyncio.to_thread(
        restore, backup, PLACE, tmp_path / "restored", SystemDisk(), SystemClock(), random.Random(2)
    )
    keys = (backup.cluster.id, TlsMaterial(*made.identity), facts.unlock_key)
    stored = await opened(raft, backup.head.node_id, *keys)
    _opened[name] = Recorded(facts, stored, await opened(tmp_path / "restored", made.node_id, *keys))
    return _opened[name]


def objects(view: View) -> dict[tuple[str, str], StoreObject]:
    return {(name, each.id): each for name, kind in KINDS.items() for each in view.all(kind)}


def store_with(view: View, *, lost: int = -1) -> tuple[Store, LocalProposer]:
    """Return a leader's store with this state. The write with the number `lost` fails."""
    store = Store(ManualClock(), random.Random(1))
    store.restore(view.index, snapshot.write(view, []))
    proposer = LocalProposer(store, fail=lambda number: "lost" if number == lost else None)
    proposer.entries += [b""] * view.index
    return store, proposer


def is_project_record(config: Config) -> bool:
    return config.spec.name.endswith("_shoal.project")


def test_each_release_is_recorded() -> None:
    assert {folder.name for folder in STATE.iterdir()} == set(RECORDED_BY.values())
    assert set(RELEASES) <= set(machines.names())


@pytest.mark.parametrize("name", MANAGERS + MACHINES)
def test_the_migration_keeps_every_object_and_restarts_no_task(recorded: Recorded) -> None:
    before, after = recorded.stored, migrated(recorded.stored)
    moved_into_stacks = {
        (each.kind, each.id)
        for each in (
            *filter(is_project_record, before.all(Config)),
            *before.all(Variables),
            *before.all(StackExpiry),
        )
    }
    assert objects(before).keys() - objects(after).keys() == moved_into_stacks
    for each in before.all(Variables):
        assert after.get(Stack, each.stack).variables == each.values
    for each in before.all(StackExpiry):
        assert after.get(Stack, each.id).expiry.at == each.at
    assert before.count(Task)
    for old in before.all(Task):
        new, node = after.get(Task, old.id), after.get(Node, old.node_id)
        assert (new.spec, new.desired_state, new.status.state) == (
            old.spec,
            old.desired_state,
            old.status.state,
        )
        if service := before.get(Service, old.service_id):
            assert dirty(after.get(Service, service.id), new, node) == dirty(service, old, node)
    for old in before.all(Service):
        new = after.get(Service, old.id)
        assert replace(new.spec, labels=old.spec.labels) == old.spec
        changed = (old.spec.labels or {}).items() - (new.spec.labels or {}).items()
        inert = privilege_labels(old.spec.labels) if recorded.facts.format == 1 else ()
        assert {label for label, _ in changed} - {"shoal.stack.depends-on"} == set(inert)
    can_go_back = recorded.facts.format == PREVIOUS_FORMAT
    assert after.cluster().format == (PREVIOUS_FORMAT if can_go_back else NEWEST_FORMAT)


@pytest.mark.parametrize("name", MANAGERS + MACHINES)
def test_a_restored_backup_has_what_the_migrated_manager_has(recorded: Recorded) -> None:
    def defined(view: View) -> dict[object, object]:
        specs = {each.id: each.spec for kind in (Service, Secret, Config, Network) for each in view.all(kind)}
        stacks = {each.id: (each.defaults, each.project, each.variables) for each in view.all(Stack)}
        return specs | stacks | {"format": view.cluster().format, "users": view.cluster().users}

    assert defined(recorded.restored) == defined(migrated(recorded.stored))


@pytest.mark.parametrize("name", MANAGERS + MACHINES)
async def test_a_migration_goes_on_after_any_write_and_a_second_writes_nothing(
    recorded: Recorded, monkeypatch: pytest.MonkeyPatch
) -> None:
    for batch_size in ("MANY", "FEW"):  # each subject gets an entry of its own
        monkeypatch.setattr(f"manager.store.store.{batch_size}", 0)
    store, proposer = store_with(recorded.stored)
    await migrate(store)
    whole, writes = objects(store.view()), proposer.proposed
    assert writes or recorded.facts.format >= PREVIOUS_FORMAT
    await migrate(store)
    assert proposer.proposed == writes
    for lost in range(writes):
        store, _ = store_with(recorded.stored, lost=lost)
        with pytest.raises(Unavailable):
            await migrate(store)
        successor, _ = store_with(store.view())
        await migrate(successor)
        assert objects(successor.view()) == whole, f"after {lost} writes"


@pytest.mark.parametrize("name", MACHINES)
def test_a_machines_manager_has_what_its_release_listed(recorded: Recorded) -> None:
    facts, view = recorded.facts, recorded.stored
    for listed, kind in {"services": Service, "secrets": Secret, "configs": Config}.items():
        assert facts.inventory[listed].items() <= {each.spec.name: each.id for each in view.all(kind)}.items()
    tokens = [user.token for user in migrated(view).cluster().users]
    assert tokens == ([digest(facts.token)] if facts.token else [])


@pytest.mark.parametrize("name", [MANAGERS[0], "machines/d44a6e9", "machines/d44a6e9-9285ce948"])
def test_the_first_formats_privilege_labels_do_not_come_alive(recorded: Recorded) -> None:
    labelled = {each.spec.name for each in recorded.stored.all(Service) if privilege_labels(each.spec.labels)}
    assert labelled
    for view in (migrated(recorded.stored), recorded.restored):
        specs = [spec for each in view.all(Service) for spec in (each.spec, each.previous_spec) if spec]
        everywhere = (*(spec.labels for spec in specs), *(task.service_labels for task in view.all(Task)))
        assert [labels for labels in everywhere if privilege_labels(labels)] == []
        assert {each.name for each in view.all(AuditRecord)} == labelled


@pytest.mark.parametrize("name", MANAGERS)
def test_a_manager_has_one_of_everything(recorded: Recorded) -> None:
    format = recorded.facts.format
    for view in (migrated(recorded.stored), recorded.restored):
        inert = privilege_labels(WORKING) if format == 1 else ()
        working = {label: value for label, value in WORKING.items() if label not in inert}
        assert view.by_name(Service, "working").spec.labels == working
        nonsense = view.by_name(Service, "nonsense").spec.labels.get("shoal.failover.after")
        assert nonsense == ("non sense?" if format < 3 else None)
        secrets = {b64decode(secret.spec.data).decode() for secret in view.all(Secret)}
        assert secrets == ({SECRET} if format < 3 else {SECRET, PASSWORDS})
        assert [b64decode(config.spec.data).decode() for config in view.all(Config)] == [CONFIG]
        stacks = {"shop": ("plain" if format == 3 else "safe", {})} if format >= 3 else {}
        if format >= 3:
            check_what_the_third_brought(view)
        if format >= 4:
            check_what_the_fourth_brought(view)
            stacks["blog"] = ("safe", {"WORD": WORDS[-1]})
        if format >= 5:
            check_what_the_fifth_brought(view)
            stacks["forum"] = ("safe", {})
        assert {each.id: (each.defaults, each.variables) for each in view.all(Stack)} == stacks
        assert all(each.project.marks and each.project.origin for each in view.all(Stack))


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
