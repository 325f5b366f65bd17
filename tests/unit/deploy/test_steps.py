"""A deployment's lease, its retries, and how it tells its end."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest

from cluster.errors import Conflict, Forbidden
from shoal.cli.seconds import SECONDS
from shoal.client.convergence import measure
from shoal.client.engine.errors import Unreachable
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks import deployments
from shoal.deploy.lease import Lease
from shoal.deploy.reconnecting import TIMEOUT_SECONDS, Disconnected, reconnecting
from tests.fakes.engine_api import FakeEngine, serve

LEASE = "/shoal/stacks/shop/lease"
GRANTED = {"Granted": True, "Held": True}


class Time:
    now = 100.0

    def clock(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeEngine]:
    with serve(tmp_path / "e.sock") as running:
        yield running


@pytest.fixture
def engine(fake: FakeEngine, tmp_path: Path) -> Engine:
    return Engine(f"unix://{tmp_path}/e.sock")


def held(age: float, idle: float) -> Json:
    return {"Granted": False, "Held": True, "User": "ann", "Holder": "ann@laptop", "Age": age, "Idle": idle}


def test_a_holder_at_work_is_named_and_a_dead_one_is_waited_out(fake: FakeEngine, engine: Engine) -> None:
    time, told = Time(), list[str]()
    answers = iter([held(7, 0.9), held(7.3, 0.2), held(9, 3), held(12, 6), GRANTED])
    fake.on("POST", LEASE, lambda call: next(answers))
    lease = Lease(engine, "shop", told.append, time.clock, time.sleep)
    with pytest.raises(Conflict, match=r"by ann@laptop \(user ann\), who began 7 s ago"):
        lease.take()
    lease.take()
    assert told == [
        "the deployment by ann@laptop (user ann) is not responding: waiting for its lock on the stack to "
        "expire"
    ]


def test_a_command_that_slept_asks_again_before_it_goes_on(fake: FakeEngine, engine: Engine) -> None:
    time = Time()
    lease = Lease(engine, "shop", print, time.clock, time.sleep)
    fake.on("POST", LEASE, GRANTED)
    lease.take()
    fake.on("POST", LEASE, held(1, 0))
    lease.check()
    time.sleep(60)
    with pytest.raises(Conflict, match="disconnected, ann@laptop"):
        lease.check()


def test_only_a_lost_connection_is_tried_again_and_not_for_ever() -> None:
    time, told = Time(), list[str]()
    errors: list[Exception] = [Forbidden("no"), Unreachable("gone"), Unreachable("gone")]

    def step() -> None:
        raise errors.pop() if errors else Unreachable("gone")

    with pytest.raises(Forbidden):
        reconnecting(step, told.append, time.clock, time.sleep)
    assert told == [], "a hiccup is not worth a line"
    begun = time.now
    with pytest.raises(
        Disconnected, match=r"^gone\. Changes made so far are kept\. Run the same command to resume$"
    ):
        reconnecting(
            lambda: reconnecting(step, told.append, time.clock, time.sleep), print, time.clock, time.sleep
        )
    assert time.now - begun == TIMEOUT_SECONDS
    assert told == ["gone; trying again"]


@pytest.mark.parametrize(("failures", "lines"), [(6, []), (40, ["no leader; trying again"])])
def test_following_a_deployment_passes_over_an_election(
    failures: int, lines: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    time, told = Time(), list[str]()
    monkeypatch.setattr(deployments, "time", SimpleNamespace(monotonic=time.clock, sleep=time.sleep))
    ended = Mock(active=False)
    monkeypatch.setattr(
        deployments, "inspect", Mock(side_effect=[Unreachable("no leader")] * failures + [ended])
    )
    assert list(deployments.follow(Mock(), Mock(active=True), told.append))[-1] is ended
    assert told == lines


@pytest.mark.parametrize(("seconds", "most_looks"), [(1, 11), (30, 100), (600, 1300)])
def test_a_long_deployment_is_looked_at_less_often_and_its_end_is_still_seen_soon(
    seconds: int, most_looks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    time = Time()
    end = time.now + seconds
    monkeypatch.setattr(deployments, "time", SimpleNamespace(monotonic=time.clock, sleep=time.sleep))
    monkeypatch.setattr(deployments, "inspect", lambda *_: SimpleNamespace(active=time.now < end))
    _, *looks = deployments.follow(Mock(), Mock(active=True))
    assert len(looks) <= most_looks
    assert time.now - end <= min(0.1 + seconds / 20, 0.5)


def test_the_wait_for_a_timed_canary_says_when_the_old_version_does_not_run() -> None:
    def trial(running: int) -> str:
        labels = {"shoal.release.canary": "1", "shoal.release.after": "5m"}
        service = {
            "Spec": {"Name": "web", "Labels": labels, "Mode": {"Replicated": {"Replicas": 2}}},
            "UpdateStatus": {"State": "updating"},
            "ServiceStatus": {"DesiredTasks": 2, "RunningTasks": running},
            "Rollout": {"Share": "1", "LastGood": {"Image": "web:1"}},
        }
        return measure(service, [{"Slot": 1, "Status": {"State": "running"}}], {}).trial

    assert "follow after 5m0s" in trial(2)
    assert trial(1).startswith("no task of the last good revision of web runs: `shoal canary promote web`")


def test_a_timeout_is_a_duration_or_seconds() -> None:
    assert [SECONDS(text) for text in ("15s", "15", "1.5", "1m30s", "0")] == [15, 15, 1.5, 90, 0]
    for text in ("-1", "nan", "15 s", ""):
        with pytest.raises(click.BadParameter):
            SECONDS(text)


def test_a_command_that_slept_stops_if_the_stack_was_deployed(fake: FakeEngine, engine: Engine) -> None:
    time = Time()
    lease = Lease(engine, "shop", print, time.clock, time.sleep)
    fake.on("POST", LEASE, {**GRANTED, "Revision": "before"})
    lease.take()
    fake.on("POST", LEASE, {**GRANTED, "Revision": "own"})
    fake.on("POST", "/services/create", {})
    with lease.fencing():
        engine.post("/services/create", {})
        lease.check()
    fake.on("POST", LEASE, {"Granted": False, "Held": False, "Overtaken": True})
    time.sleep(60)
    with pytest.raises(Conflict, match="somebody else deployed"):
        lease.check()
    assert [call.body["Revision"] for call in fake.asked("POST", LEASE)] == ["", "", "own"]
