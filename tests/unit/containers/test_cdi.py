"""Devices by CDI: descriptions, which device a request means, and what gets into the OCI bundle."""

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument, NotImplementedHere, ShoalError
from tests.unit.runtime.bundles import build
from worker.containers.devices import cdi
from worker.containers.devices.device_requests import granted, names
from worker.containers.request import DeviceRequest
from worker.model.edits import DeviceNode, EditMount, Edits, Hook
from worker.runtime.users import User

YAML = """
cdiVersion: "0.7.0"
kind: vendor.com/class
containerEdits: {env: [ALL=1]}
devices:
  - name: 0
    containerEdits:
      additionalGIDs: [5]
      deviceNodes: [{path: /dev/a, hostPath: /dev/null, fileMode: 0640}]
  - name: b
    containerEdits: {env: [B=1], mounts: }
"""


def described(**fields: Any) -> str:
    device = {"name": "a", "containerEdits": {"env": ["A=1"]}}
    return json.dumps(
        {"cdiVersion": "1.1.0", "kind": "v.com/c", "devices": [device], **fields}, ensure_ascii=False
    )


def edited(**edits: Any) -> str:
    return described(devices=[{"name": "a", "containerEdits": edits}])


def files(*contents: str, priorities: tuple[int, ...] = (0, 1, 2)) -> cdi.CDIRegistry:
    read = zip(contents, priorities, strict=False)
    return cdi.known(cdi.SpecFile(f"f{i}", at, cdi.parse(data)) for i, (data, at) in enumerate(read))


def test_what_a_file_and_its_devices_add() -> None:
    known = files(YAML)
    assert list(known.devices) == ["vendor.com/class=0", "vendor.com/class=b"]
    assert cdi.edits(known, ["vendor.com/class=0", "vendor.com/class=b"]) == Edits(
        env=("ALL=1", "B=1"),
        additional_gids=(5,),
        device_nodes=(DeviceNode("/dev/a", "/dev/null", file_mode=0o640),),
    )


@pytest.mark.parametrize(
    ("data", "why"),
    [
        ("kind: [", "no YAML"),
        ("", "the file is empty"),
        ("```yaml\nkind: a", "leave out the ``` lines"),
        ("kind:\n\ta: b", "indent with spaces"),
        (described(cdiVersion="9.0.0"), "cdiVersion"),
        (described(cdiVersion="0.2.0"), "cdiVersion"),
        (described(kind="class"), "kind"),
        (described(devices=[]), "no devices"),
        (described(devices=[{"name": "a"}]), "no containerEdits"),
        (described(devices=[{"name": "-", "containerEdits": {"env": ["A=1"]}}]), "device name"),
        ("kind: a\nkind: b", "twice"),
        (edited(envs=["A=1"]), "envs"),
        (edited(env=["A"]), "NAME=VALUE"),
        (edited(deviceNodes=[{"path": "/dev/a", "type": "x"}]), "type"),
        (edited(deviceNodes=[{"path": "/dev/a", "permissions": "x"}]), "permissions"),
        (edited(hooks=[{"hookName": "never", "path": "/h"}]), "hook"),
        (edited(mounts=[{"hostPath": "", "containerPath": "/a"}]), "hostPath"),
    ],
)
def test_what_is_wrong_is_said(data: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        cdi.parse(data)


@pytest.mark.parametrize(
    ("edits", "least"),
    [
        ({"mounts": [{"hostPath": "/a", "containerPath": "/a", "type": "none"}]}, "0.4.0"),
        ({"deviceNodes": [{"path": "/dev/a", "hostPath": "/dev/b"}]}, "0.5.0"),
        ({"additionalGids": [5]}, "0.7.0"),
        ({"netDevices": [{"hostInterfaceName": "a", "name": "b"}]}, "1.1.0"),
    ],
)
def test_a_field_needs_the_version_that_brought_it(edits: dict[str, Any], least: str) -> None:
    devices = [{"name": "a", "containerEdits": edits}]
    assert cdi.parse(described(cdiVersion=least, devices=devices))
    with pytest.raises(InvalidArgument, match=f"from {least}"):
        cdi.parse(described(cdiVersion="0.3.0", devices=devices))


def test_a_later_folder_wins_and_one_folder_has_no_name_twice() -> None:
    other = edited(env=["A=2"])
    assert cdi.edits(files(described(), other), ["v.com/c=a"]).env == ("A=2",)
    both = files(described(), other, priorities=(0, 0))
    assert (both.devices, both.faults) == ({}, {"f1": "v.com/c=a is in f0, too"})


def test_a_bad_file_hides_no_other_and_is_named(tmp_path: Path) -> None:
    (tmp_path / "good.json").write_text(described())
    (tmp_path / "bad.yaml").write_text("kind: [")
    (tmp_path / "other.txt").write_text("no description")
    folders = [str(tmp_path), str(tmp_path / "missing")]
    assert granted([DeviceRequest(driver="cdi", device_ids=["v.com/c=a"])], folders).env == ("A=1",)
    with pytest.raises(ShoalError, match=r"unresolvable CDI devices v.com/c=b; .*bad.yaml can't be used"):
        granted([DeviceRequest(driver="cdi", device_ids=["v.com/c=b"])], folders)
    (tmp_path / "good.json").write_text(edited(env=["A=changed"]))
    assert granted([DeviceRequest(driver="cdi", device_ids=["v.com/c=a"])], folders).env == ("A=changed",)


def test_what_shoal_has_not_is_refused() -> None:
    with pytest.raises(NotImplementedHere, match="intelRdt"):
        cdi.edits(files(edited(intelRdt={"closID": "x"})), ["v.com/c=a"])


GPU = [["gpu"]]


@pytest.mark.parametrize(
    ("asked", "vendors", "found"),
    [
        (DeviceRequest(count=-1, capabilities=GPU), ["nvidia.com", "amd.com"], ["nvidia.com/gpu=all"]),
        (DeviceRequest(count=-1, capabilities=GPU), ["amd.com"], ["amd.com/gpu=all"]),
        (DeviceRequest(count=2, capabilities=GPU), ["nvidia.com"], ["nvidia.com/gpu=0", "nvidia.com/gpu=1"]),
        (DeviceRequest(driver="nvidia", device_ids=["a/b=c"]), ["nvidia.com"], ["a/b=c"]),
        (DeviceRequest(driver="cdi", device_ids=["v.com/c=a"]), [], ["v.com/c=a"]),
    ],
)  # fmt: skip
def test_which_devices_are_meant(asked: DeviceRequest, vendors: list[str], found: list[str]) -> None:
    assert names(asked, vendors) == found


@pytest.mark.parametrize(
    ("asked", "on", "why"),
    [
        (DeviceRequest(count=-1, capabilities=GPU), True, "no known GPU vendor found"),
        (
            DeviceRequest(count=-1, capabilities=GPU),
            False,
            r'could not select device driver "" with capabilities: \[\[gpu\]\]',
        ),
        (DeviceRequest(driver="nvidia", capabilities=GPU), True, 'driver "nvidia"'),
        (DeviceRequest(capabilities=[["gpu", "tpu"], ["x"]]), True, r"\[\[gpu tpu\] \[x\]\]"),
        (DeviceRequest(driver="cdi", count=1), True, "unexpected count"),
        (DeviceRequest(driver="cdi", options={"a": "b"}), True, "unexpected options"),
        (DeviceRequest(driver="amd", count=1, device_ids=["0"]), True, "cannot set both"),
    ],
)
def test_refusals_are_dockerds(asked: DeviceRequest, on: bool, why: str) -> None:
    with pytest.raises(ShoalError, match=why):
        names(asked, [], on=on)


def test_edits_in_the_bundle() -> None:
    edits = Edits(
        env=("PATH=/x", "A=1"),
        device_nodes=(DeviceNode("/dev/mine", "/dev/null", permissions="r"),),
        mounts=(EditMount("/h", "/a/b", ("ro", "bind")), EditMount("/h", "/a")),
        hooks=(Hook("poststop", "/hook", timeout=3),),
        additional_gids=(0, 5, 8),
    )
    spec = build(edits=edits, env=("PATH=/bin",), user=User(uid=7, gid=8, groups=(8,)))
    assert {"PATH=/x", "A=1"} <= set(spec["process"]["env"])
    assert spec["process"]["user"]["additionalGids"] == [8, 5]
    (node,) = spec["linux"]["devices"]
    assert (node["path"], node["major"], node["minor"], node["uid"], node["gid"]) == ("/dev/mine", 1, 3, 7, 8)
    rule = {"allow": True, "type": "c", "major": 1, "minor": 3, "access": "r"}
    assert spec["linux"]["resources"]["devices"][-1] == rule
    targets = [mount["destination"] for mount in spec["mounts"]]
    assert targets.index("/a") < targets.index("/a/b")
    assert spec["hooks"] == {"poststop": [{"path": "/hook", "timeout": 3}]}
    with pytest.raises(ShoalError, match="/dev/nothing-there"):
        build(edits=Edits(device_nodes=(DeviceNode("/dev/nothing-there"),)))


VALUE = st.text(st.characters(codec="utf-8", categories=("L", "N", "P", "S")))
TEXT = st.text(st.characters(codec="ascii", categories=("L", "N")), min_size=1)


@given(st.lists(TEXT, min_size=1, unique=True), st.lists(st.tuples(TEXT, VALUE), min_size=1))
def test_what_is_written_is_read(devices: list[str], variables: list[tuple[str, str]]) -> None:
    env = [f"{name}={value}" for name, value in variables]
    data = described(devices=[{"name": name, "containerEdits": {"env": env}} for name in devices])
    known = files(data)
    assert set(known.devices) == {f"v.com/c={name}" for name in devices}
    for name in devices:
        assert cdi.edits(known, [f"v.com/c={name}"]).env == tuple(env)
