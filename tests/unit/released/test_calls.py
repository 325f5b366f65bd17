"""A call is read as the release that it was written for meant it, or raises."""

import inspect
import pickle
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from cluster import children
from cluster.api.filters import Filters
from cluster.objects import NodeDescription, Service, Task, TaskStatus
from cluster.seams import SystemClock
from cluster.spec import DriverConfig
from cluster.states import TaskState
from manager.api.security.users import Wanted
from manager.scheduler.fitting import Fitting
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.table import NodeTable
from manager.serving.guard import Bounds
from netplane.node.tracing import Tracer
from netplane.plane import NetPlane
from shoal.client_side.deploy import Options
from shoal.commands.stacks.stack import read_stack
from worker.runtime.defaults import ContainerDefaults, LogConfig

earlier = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def test_types_tell_two_orders_apart_and_only_the_earlier_one_warns() -> None:
    assert Options(False, ["db"]).spared == ["db"]
    with pytest.warns(
        DeprecationWarning, match="Options is called as in an older version of Shoal"
    ) as caught:
        options = Options(False, "never")
    assert (options.resolve, options.spared) == ("never", ())
    assert [each.filename for each in caught] == [__file__]


@earlier
def test_an_earlier_call_makes_the_very_struct() -> None:
    old = TaskStatus(TaskState.RUNNING, 1, "", "", None, (), True, "node1")
    new = TaskStatus(state=TaskState.RUNNING, timestamp=1, applied_by="node1")
    assert old == new == pickle.loads(pickle.dumps(old))
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(old), type=TaskStatus) == new
    assert not TaskStatus(TaskState.RUNNING, 1, "", "", None, (), True, False).ready
    assert Wanted("ann", "viewer", (), True).token


@earlier
def test_each_of_three_orders_of_a_struct_is_read() -> None:
    shared = [getattr(Task(id="t"), name) for name in Task.__struct_fields__[:18]]
    driver = DriverConfig(name="local")
    assert Task(*shared, driver, "login").registry_auth == "login"
    assert Task(*shared, (), driver, "login").registry_auth == "login"
    shared = [getattr(Service(id="s"), name) for name in Service.__struct_fields__[:12]]
    assert Service(*shared, "login").registry_auth == "login"
    assert Service(*shared, True).allows_empty_volumes


@earlier
def test_old_keywords_and_members_lead_to_todays() -> None:
    assert Fitting(1, {}, troubles=frozenset("a")).errors == Fitting(1, {}, frozenset("a")).troubles == {"a"}
    assert not Filters({"name": ["web"]}).exact(key="name")
    description = NodeDescription(csi=("nfs",))
    assert (description.csi_drivers[0].name, description.csi) == ("nfs", ("nfs",))
    table = NodeTable()
    table.following = volumes = {}
    assert table.replicated is volumes


def test_a_call_that_two_releases_read_differently_has_the_later_meaning_and_warns() -> None:
    with pytest.warns(RuntimeWarning, match=r"gives bounded_logs or init\. Pass that by keyword"):
        assert ContainerDefaults(LogConfig(), True).bounded_logs
    with pytest.warns(RuntimeWarning, match="gives half_open_timeout or body_bytes"):
        assert Bounds(1, 1, 1.0, 1, 1, 1.0, 4096).half_open_timeout == 4096
    assert Bounds(1, 1, 1.0, 1, 1, 1.0, 4.0).half_open_timeout == 4.0


def test_stand_ins_do_not_make_a_call_an_earlier_one(tmp_path: Path) -> None:
    spared = Mock()
    assert Options(False, spared).spared is spared
    assert (
        NetPlane(state_dir=tmp_path, run_dir=tmp_path, clock=SystemClock(), cgroup=Mock()).node_hostname == ""
    )


def test_a_call_of_no_release_fails_as_usual() -> None:
    with pytest.raises(TypeError, match="unexpected keyword argument 'nothing'"):
        Options(nothing=1)


def test_what_was_removed_says_what_to_use() -> None:
    with pytest.raises(TypeError, match=r"Tracer\(\) was removed: .* Use NetPlane"):
        Tracer()
    with pytest.raises(AttributeError, match=r"NodeInfo.failed was removed: .*failures\.Failures"):
        NodeInfo.__new__(NodeInfo).failed  # noqa: B018


def test_the_signature_takes_every_form() -> None:
    inspect.signature(read_stack).bind(("stack.yml",), ("shop",))
    inspect.signature(NodeDescription).bind(csi=())


def test_a_package_passes_on_the_adapted_function() -> None:
    script = "import manager.explain as e; assert e.explain_service.calls is e.service.explain_service.calls"
    subprocess.run([sys.executable, "-c", script], check=True)


@pytest.mark.parametrize(
    "command",
    [
        children.python("manager", "--help"),
        (sys.executable, "-m", "shoal", "stack", "deploy", "--help"),
        (sys.executable, "-c", "from shoal.start import shoald; shoald()", "--help"),
    ],
)
def test_shoals_own_programs_load_no_adapter(command: tuple[str, ...]) -> None:
    done = subprocess.run([command[0], "-v", *command[1:]], capture_output=True, text=True, check=True)
    assert "import 'cluster.released'" in done.stderr
    assert "shoal.released" not in done.stderr
