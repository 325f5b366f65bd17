"""State files reach the disk in the right order, and a damaged one is named and costs no data."""

import os
import random
import re
import shlex
import subprocess
import threading

import pytest

from cluster.errors import Conflict
from cluster.files import replace_synced
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import SystemClock
from cluster.spec import ClusterSpec
from cluster.states import Role
from cluster.system.state_files import (
    DamagedFile,
    make_folder,
    read_with_spare,
    write_durably,
    write_with_spare,
)
from manager.ca.authority import first_identity, found_cluster
from manager.keys.locks import Lock, is_locked
from netplane.kernel.storage import Storage
from shoal.daemon.engine import _engine_id
from shoal.daemon.membership import MembershipStore
from worker.images.catalog import Catalog
from worker.replicated_volumes.contents import Contents
from worker.runtime.directory import Layout
from worker.volumes.store import VolumeStore

DEVICE = {"type": "none", "o": "bind", "device": "/srv/disk"}
CERTIFICATES = ["certificates/node.crt", "certificates/node.key", "certificates/ca.crt"]


@pytest.fixture(params=[b"", b"\0" * 64, b'{"labels":{"\xff'], ids=["empty", "zeros", "torn"])
def damage(request):
    return request.param


@pytest.fixture
def syncs(monkeypatch, tmp_path):
    """List each synced path, and whether the test's own thread waited for it."""
    seen = []

    def fsync(descriptor):
        path = os.path.relpath(os.readlink(f"/proc/self/fd/{descriptor}"), tmp_path)
        if not path.startswith(".."):
            seen.append((path, threading.get_ident() == own))

    own = threading.get_ident()
    monkeypatch.setattr(os, "fsync", fsync)
    return seen


@pytest.fixture
def manager(tmp_path):
    cluster = found_cluster(ClusterSpec(), clock=SystemClock(), rng=random.Random(1))
    store, address = MembershipStore(tmp_path / "data root" / "swarm"), "192.0.2.1:2377"
    store.save_identity(first_identity(cluster, "n1", SystemClock()))
    store.save(
        Membership(
            node_id="n1",
            cluster_id=cluster.id,
            role=Role.MANAGER,
            listen_address="0.0.0.0:2377",
            advertise_address=address,
            data_path_address="192.0.2.1",
            managers=(ManagerAddress("n1", address),),
        )
    )
    store.raft.mkdir()
    (store.raft / "log.1").write_text("services")
    return store


def volumes(root):
    return VolumeStore(root, SystemClock(), random.Random(1))


def follow(advice):
    subprocess.run(shlex.split(re.search("`sudo ((?:mv|cp) .*?)`", advice)[1]), check=True)


def refusal(load, path):
    with pytest.raises(DamagedFile, match=re.escape(str(path))) as raised:
        load()
    assert not re.search(r"\b(remove|delete|rm)\b", str(raised.value))
    return str(raised.value)


def test_folders_content_and_name_are_synced_in_order(tmp_path, syncs):
    make_folder(tmp_path / "a/b")
    write_durably(tmp_path / "a/b/file", b"1")
    assert [path for path, _ in syncs] == [".", "a", "a/b/file.new", "a/b"]


async def test_a_new_volume_is_synced_beside_the_event_loop(tmp_path, syncs):
    store = volumes(tmp_path)
    store.create("db", options=DEVICE)
    await store.synced()
    assert {path for path, _ in syncs} >= {"db/volume.json", "db", "."}
    assert not any(on_loop for _, on_loop in syncs)


def test_a_file_that_an_earlier_release_wrote_gets_a_current_spare(tmp_path):
    write_with_spare(path := tmp_path / "file", b"1")
    path.write_bytes(b"2")
    assert read_with_spare(path, int, "") == 2
    path.unlink()
    assert read_with_spare(path, int, "") == 2


@pytest.mark.parametrize("name", ["state.json", *CERTIFICATES])
def test_a_node_repairs_its_membership(manager, name, damage, caplog):
    before = manager.load(), manager.identity()
    (manager.root / name).write_bytes(damage)
    assert (manager.load(), manager.identity()) == before
    assert str(manager.root / name) in caplog.text
    assert (manager.root / name).stat().st_mode & 0o777 == 0o600


def test_an_earlier_release_that_encrypts_the_key_leaves_no_copy_in_clear(manager):
    key = manager.certificates / "node.key"
    replace_synced(key, key.with_name("node.key.tmp"), b"encrypted", 0o600)  # as 0.3.0 does
    assert [each.read_bytes() for each in manager.certificates.glob("node.key*")] == [b"encrypted"]


def test_autolock_leaves_no_spare_key_in_clear(manager):
    manager.keep_locks([Lock(bytes(32), 1)])
    assert manager.load() is not None
    assert [is_locked(path.read_bytes()) for path in manager.certificates.glob("node.key*")] == [True, True]


def test_a_manager_without_a_spare_is_told_what_to_write(manager, damage):
    before, path = manager.load(), manager.root / "state.json"
    for copy in manager.root.glob("state.json*"):
        copy.write_bytes(damage)
    follow(refusal(manager.load, path))
    path.write_text(path.read_text().replace("ADDRESS", "192.0.2.1"))
    assert manager.load() == before


@pytest.mark.parametrize("name", CERTIFICATES)
def test_the_advice_for_a_lost_certificate_keeps_the_raft_log(manager, name, damage):
    for copy in manager.root.glob(f"{name}*"):
        copy.write_bytes(damage)
    follow(refusal(manager.load, manager.root / name))
    assert manager.load() is None
    assert (manager.root.with_suffix(".damaged") / "raft/log.1").read_text() == "services"


def test_the_advice_for_lost_networks_works(tmp_path, damage):
    storage = Storage(tmp_path, tmp_path)
    (path := tmp_path / "networks.json").write_bytes(damage)
    follow(refusal(storage.load_networks, path))
    assert storage.load_networks() == []


def test_teams_stay_isolated(tmp_path, damage):
    storage = Storage(tmp_path, tmp_path)
    storage.save_teams(frozenset({"blog"}))
    (tmp_path / "teams.json").write_bytes(damage)
    assert storage.load_teams() == {"blog"}


def test_the_advice_for_a_lost_image_catalog_keeps_the_layers(tmp_path, damage):
    (tmp_path / "images/layers").mkdir(parents=True)
    (path := tmp_path / "images/images.json").write_bytes(damage)
    follow(refusal(Catalog(path).load, path))
    Catalog(path).load()
    assert (tmp_path / "images.damaged/layers").exists()


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("engine-id", lambda root: _engine_id(root, random.Random(1))),
        ("taken-ports.json", lambda root: Storage(root, root).load_taken_ports()),
        ("db/used", volumes),
        *(
            (f"db/{name}", lambda root: Contents(root / "db/_data"))
            for name in ("state.json", "generation", "capacity")
        ),
    ],
)
def test_a_file_that_the_node_can_do_without_is_named(tmp_path, name, read, damage, caplog):
    (tmp_path / "db/_data").mkdir(parents=True)
    (tmp_path / name).write_bytes(damage)
    read(tmp_path)
    assert f"{tmp_path / name} is damaged" in caplog.text


def test_a_volume_that_forgot_its_device_is_never_an_empty_folder(tmp_path, damage):
    volumes(tmp_path).create("db", options=DEVICE)
    (tmp_path / "db/volume.json").write_bytes(damage)
    store = volumes(tmp_path)
    with pytest.raises(Conflict, match=r"db/volume\.json is damaged"):
        store.create("db")
    assert store.create("db", options=DEVICE).mount_options == DEVICE
    assert volumes(tmp_path).get("db") == store.get("db")


def test_a_volume_with_its_own_files_stays_usable_and_is_not_hidden(tmp_path, damage):
    (volumes(tmp_path).create("db").path / "table").write_text("rows")
    (tmp_path / "db/volume.json").write_bytes(damage)
    store = volumes(tmp_path)
    with pytest.raises(Conflict, match="would hide"):
        store.create("db", options=DEVICE)
    assert (store.create("db").path / "table").read_text() == "rows"


@pytest.mark.parametrize("evidence", ["disk.img", "state.json", "mirror.json"])
def test_a_replicated_volume_does_not_become_a_local_one(tmp_path, evidence):
    volumes(tmp_path).create("db", driver="shoal")
    for name in (evidence, "volume.json"):
        (tmp_path / "db" / name).write_bytes(b"")
    assert volumes(tmp_path).get("db").driver == "shoal"


def test_a_damaged_container_keeps_its_files_and_anonymous_volumes(tmp_path, damage):
    id, layout, store = "a" * 64, Layout(tmp_path / "containers", tmp_path / "run"), volumes(tmp_path / "v")
    (layout.of(id).home / "upper").mkdir(parents=True)
    (layout.of(id).home / "container.json").write_bytes(damage)
    volume = store.create(owner=id)
    store.unknown_users = lambda: {id: layout.damage(id)}
    store.take_up({})
    follow(layout.damage(id))
    assert not layout.damage(id)
    volumes(tmp_path / "v").take_up({})
    assert volume.path.exists()
    assert list(tmp_path.glob("container-*.damaged/upper"))
