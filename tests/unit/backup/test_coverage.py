"""All data of a node's containers is in a backup, or is named by it."""

from pathlib import Path

from cluster.volumes.backup import Held, Host, Survey
from shoal.backup.coverage import UNUSED, mounts_left_out, others_left_out, volumes_of
from worker.model.container import ContainerConfig, MountKind, MountPoint
from worker.volumes.held import held
from worker.volumes.store import ANONYMOUS_LABEL, Volume

SURVEY = Survey((Host("a", "host1"),))
TASK = {"com.docker.swarm.service.name": "db"}


def container(*mounts, labels=None):
    return ContainerConfig("id", (), (), name="solo", mounts=mounts, labels=labels or {})


def volume(name, target="/d", **fields):
    return MountPoint(MountKind.VOLUME, target, volume_name=name, **fields)


def bind(source, target, **fields):
    return MountPoint(MountKind.BIND, target, Path(source), **fields)


def test_a_named_volume_is_backed_up_if_anything_writes_to_it():
    volumes = [
        *(Volume(name=name) for name in ("solo", "cache", "idle", "read")),
        Volume(name="was", used_at=1),
    ]
    mounts = volume("solo"), volume("cache", "/cache"), volume("read", "/r", read_only=True)
    answer = held(volumes, [container(*mounts, labels={"shoal.backup.exclude": "/cache"})])
    assert {each.name: each.left_out for each in volumes_of(SURVEY, {"a": answer})} == {
        "solo": "",
        "was": "",
        "cache": "its containers have shoal.backup.exclude",
        "idle": UNUSED,
        "read": UNUSED,
    }


def test_all_other_data_is_named_once(tmp_path):
    volumes = [Volume(name=each * 64, labels={ANONYMOUS_LABEL: ""}) for each in "abcde"]
    binds = bind(tmp_path, "/w"), bind(tmp_path, "/r", read_only=True), bind("/dev/null", "/n")
    tasks = [container(volume(each * 64), labels=TASK) for each in "bc"]
    missing = others_left_out(SURVEY, {"a": held(volumes, [container(volume("a" * 64), *binds), *tasks])})
    assert [each.what for each in missing] == [
        "anonymous volume aaaaaaaaaaaa of container solo on host1 at /d",
        f"bind mount {tmp_path} of container solo on host1 at /w",
        "anonymous volume of db at /d",
        "2 anonymous volumes without a container on host1",
    ]
    spec = {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Mounts": [{"Target": "/d/"}]}}}
    assert [each.key for each in mounts_left_out({"Spec": spec})] == [missing[2].key]


def test_a_node_that_does_not_tell_is_named():
    survey = Survey((Host("a", "down", "its node is down"), Host("b", "up")))
    assert [(each.what, each.reason) for each in others_left_out(survey, {"b": Held()})] == [
        ("any other data on down", "its node is down"),
    ]
