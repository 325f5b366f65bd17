"""What managers remember and list is bounded: history, trends, volumes' records and problems."""

import asyncio
import base64
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import AuditRecord, ReplicatedVolume, Task
from cluster.objects.replicated_volume import SetAside, VolumeCopy
from cluster.protocol.tunnels import TunnelRequest
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND
from cluster.values.problem import Kind, Problem
from cluster.volumes.replicated import Folder
from manager.audit import previous_specs, uses
from manager.notifications.telling import SHARE
from manager.problems.monitor import _dated
from manager.problems.nodes import NODE_DOWN
from manager.problems.services import JOB_FAILED
from manager.problems.shares import within_shares
from manager.replicated_volumes.failover import failed_over
from manager.replicated_volumes.operations import _with_set_aside
from manager.trends.day import Day, Sample
from manager.trends.recorder import Recorder
from tests.support.instant_clock import InstantClock
from tests.unit.api.manager import Api, service_body
from tests.unit.limits.loop_time import until


async def relabel(api: Api, labels: dict[str, str]) -> AuditRecord:
    version = (await api.ok("GET", "/services/web"))["Version"]["Index"]
    await api.ok("POST", f"/services/web/update?version={version}", service_body(Labels=labels))
    return list(api.manager.store.view().all(AuditRecord))[-1]


def test_trends_have_a_day() -> None:
    day, step = Day(), 300 * SECOND
    for number in range(300):
        day.add(number * step, {"a": Sample(number + 1)})
    points = day.total(299 * step).cpu
    assert (len(points), points[0], points[-1]) == (24 * 12, 13, 300)


async def test_trends_have_the_latest_marks(api: Api) -> None:
    id, now = await api.service(), api.manager.clock.now()
    update = AuditRecord(id="", object_kind="service", object_id=id, action="update", created_at=now)
    await api.put(*(replace(update, id=f"r{number}") for number in range(200)))
    assert [each["Action"] for each in (await api.ok("GET", "/shoal/trends"))["Marks"]] == ["update"] * 200


@pytest.mark.parametrize("leading", [True, False])
async def test_trends_are_saved_and_copied_every_five_minutes(
    api: Api, tmp_path: Path, leading: bool
) -> None:
    clock, saved, copied = InstantClock(), [], []

    async def of_leader() -> bytes:
        copied.append(sum(clock.slept))
        return Day().encoded()

    recorder = Recorder(api.manager.store, clock, tmp_path / "day", lambda: leading, dict, of_leader)
    recorder._save = lambda _: saved.append(sum(clock.slept))
    running = asyncio.create_task(recorder.run())
    await until(lambda: len(saved) > 1)
    await cancel_and_wait(running)
    assert saved[1] - saved[0] == 300 * SECOND >= saved[0]
    assert copied[:2] == ([] if leading else saved[:2])


async def test_the_differences_of_one_change(api: Api) -> None:
    await api.service()
    assert len((await relabel(api, {f"a{n}": "1" for n in range(20)})).differences) == 20
    differences = (await relabel(api, {f"a{n}": "2" for n in range(23)})).differences
    assert differences[20:] == ("and 3 more",)
    *told, rest = (await relabel(api, {f"a{n}": "€" * 120 for n in range(20)})).differences
    assert 4096 - 400 < len("".join(told).encode()) <= 4096
    assert rest == f"and {23 - len(told)} more"


async def test_the_value_of_a_difference(api: Api) -> None:
    await api.service()
    whole, cut = (await relabel(api, {"a": "x" * 120, "b": "y" * 121})).differences
    assert whole.count("x") == 120
    assert "…" not in whole
    assert "y" * 120 + "…" in cut


async def test_small_specifications_stay(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(previous_specs, "LARGE_BYTES", 0)
    await api.put(AuditRecord(id="small", before=bytes(4096)), AuditRecord(id="large", before=bytes(4097)))
    await api.manager.store.update(lambda tx: previous_specs.let_specifications_go(tx, 10))
    assert [len(each.before) for each in api.manager.store.view().all(AuditRecord)] == [4096, 0]


@pytest.mark.parametrize(("size", "kept"), [(48 << 10, True), ((48 << 10) + 1, False)])
async def test_the_content_of_a_removed_config(api: Api, size: int, kept: bool) -> None:
    await api.ok("POST", "/configs/create", {"Name": "a", "Data": base64.b64encode(bytes(size)).decode()})
    await api.ok("DELETE", "/configs/a")
    assert bool(list(api.manager.store.view().all(AuditRecord))[-1].content) is kept


def test_the_failovers_that_a_volume_lists() -> None:
    volume, copy = ReplicatedVolume(id="db", node_id="n1"), VolumeCopy(node_id="n2", at=0)
    for now in range(1, 102):
        volume = failed_over({}, volume, copy, "", now)
    assert [each.at for each in volume.failovers] == list(range(2, 102))


def test_the_set_aside_data_that_is_listed() -> None:
    volume = ReplicatedVolume(id="db", node_id="n1")
    for node in ("n1", "n2"):
        folder = Folder("db", set_aside=tuple(SetAside(f"{node}-{at}", at=at) for at in range(101)))
        volume = _with_set_aside(volume, folder, node)
    assert [each.at for each in volume.set_aside] == sorted([*range(1, 101)] * 2)


@pytest.mark.parametrize("beyond", [0, 1])
def test_the_text_and_advice_of_a_problem(beyond: int) -> None:
    text, advice = ("".join(["words and"] * 100)[:size] + "." for size in (699 + beyond, 699 + beyond))
    snapshot = Mock(now=1, who="", view=Mock(cluster=lambda: None))
    (problem,) = _dated([Problem("a", text, advice, kind=JOB_FAILED)], {}, snapshot).values()
    for told, whole, limit in ((problem.text, text, 700), (problem.advice, advice, 700)):
        assert (len(told), "…" in told, told[:99], told[-99:]) == (limit, beyond, whole[:99], whole[-99:])


def problems(count: int, stack: str = "", kind: Kind = JOB_FAILED) -> list[Problem]:
    return [Problem(f"{kind.name}/{stack}/{n}", "", "", kind=kind, stack=stack) for n in range(count)]


def single(listed: list[Problem]) -> int:
    return sum(not each.parts for each in listed)


@pytest.mark.parametrize("stack", ["", "shop"])
@pytest.mark.parametrize(("share", "count"), [(SHARE, 50), (None, 20)])
def test_the_share_of_a_stack(stack: str, share: int | None, count: int) -> None:
    assert within_shares(problems(count, stack), share) == problems(count, stack)
    listed = within_shares(problems(count + 2, stack), share)
    assert (single(listed), len(listed)) == (count, count + 1)


@pytest.mark.parametrize(
    ("stacks", "each", "sent"), [(8, 50, 400), (9, 50, 400), (800, 2, 800), (801, 1, 800)]
)
def test_the_shares_of_many_stacks(stacks: int, each: int, sent: int) -> None:
    of_stacks = [problem for number in range(stacks) for problem in problems(each, f"s{number}")]
    listed = within_shares([*of_stacks, *problems(51, kind=NODE_DOWN)], SHARE)
    assert single(listed) == sent + 50


async def test_the_uses_in_the_audit_log(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uses, "KEPT_USES", 2)
    store, ann, request = api.manager.store, Caller("ann", UserRole.OPERATOR), TunnelRequest("exec", "web")
    await api.put(AuditRecord(id="change", object_kind="service"))
    for id in "123":
        await store.update(lambda tx, id=id: uses.record_use(tx, id, ann, request, Task(id="t")))
    assert [each.id for each in store.view().all(AuditRecord)] == ["change", "2.t", "3.t"]
