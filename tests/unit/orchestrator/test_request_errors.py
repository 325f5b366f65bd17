"""Errors that services answer with while they are updated."""

import asyncio
from collections.abc import Collection, Mapping

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Node, NodeDescription, Service, Task, UpdateStatus
from cluster.protocol.usage import NodeUsage, RequestUsage, Trial, TrialUsage
from cluster.seams import SECOND
from cluster.spec import ServiceSpec, TaskSpec
from cluster.states import TaskState, UpdateState
from manager.dispatcher.queries.usages import Used
from manager.orchestrator.updates.request_errors import (
    COUNTS,
    RequestErrors,
    awaits_requests,
    between,
    on_trial,
    recent,
    too_many,
)
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer


def counted(*counts: tuple[int, int]) -> list[RequestUsage]:
    return [RequestUsage(requests, failed) for requests, failed in counts]


def test_a_share_of_enough_requests_is_too_much() -> None:
    assert not too_many([], 0.05)
    assert not too_many(counted((10, 10), (9, 9)), 0.05), "they are too few"
    assert not too_many(counted((100, 5)), 0.05)
    assert too_many(counted((50, 0), (50, 6)), 0.05) == "6% of its HTTP requests fail"


def test_redirects_do_not_lower_the_error_rate_of_a_trial() -> None:
    def period(requests: int, failed: int, redirected: int) -> list[RequestUsage]:
        before, now = TrialUsage(1, 7, redirected=7), TrialUsage(1, 7 + requests, failed, 0, 7 + redirected)
        samples = [{"node": NodeUsage(at=0, trials={"web": each})} for each in (before, now)]
        return [on_trial(*samples, "web", 1, lenient=False)]

    assert too_many(period(40, 20, 20), 0.5).startswith("100%")
    assert not too_many(period(38, 19, 19), 0.5), "they are too few"
    assert not too_many(period(5000, 20, 4980), 0.05), "nearly all of its answers are redirects"
    assert period(20, 0, 20)[0].visits == 20, "a version that only redirects can be promoted"


def test_only_nodes_that_counted_both_times_and_went_on_counting_tell_of_a_period() -> None:
    def nodes(**counts: tuple[int, int] | None) -> dict[str, NodeUsage]:
        return {
            id: NodeUsage(at=0, requests={"web": RequestUsage(*count)} if count else {})
            for id, count in counts.items()
        }

    before = nodes(steady=(1000, 900), idle=None, restarted=(500, 0), gone=(700, 0))
    now = nodes(steady=(1100, 901), idle=(10, 2), restarted=(5, 5), back=(9000, 9000))
    assert between(before, now, "web") == RequestUsage(110, 3)


def test_a_node_tells_of_a_trial_only_if_it_knew_it_both_times_and_went_on_counting() -> None:
    def nodes(**counts: TrialUsage | None) -> dict[str, NodeUsage]:
        return {id: NodeUsage(at=0, trials={"web": each} if each else {}) for id, each in counts.items()}

    before = nodes(steady=TrialUsage(2, 50, 40), late=None, former=TrialUsage(1), restarted=TrialUsage(2, 99))
    now = nodes(
        steady=TrialUsage(2, 60, 41), **dict.fromkeys(before.keys() - {"steady"}, TrialUsage(2, 9, 9))
    )
    assert on_trial(before, now, "web", 2, lenient=False) == RequestUsage(10, 1)


@pytest.mark.parametrize(("lenient", "seen", "failed"), [(True, 0, 0), (True, 4, 4), (False, 0, 30)])
def test_refused_connections_may_be_excused_while_no_client_notices(
    lenient: bool, seen: int, failed: int
) -> None:
    before = {"door": NodeUsage(at=0, trials={"web": TrialUsage(1)})}
    now = NodeUsage(at=1, requests={"web": RequestUsage(99, seen)}, trials={"web": TrialUsage(1, refused=30)})
    assert on_trial(before, {"door": now}, "web", 1, lenient=lenient) == RequestUsage(failed, failed)


def test_rare_requests_are_kept_until_they_are_enough_and_others_for_a_minute() -> None:
    periods: list[RequestUsage] = []
    for number in range(200):
        assert not too_many(periods, 0.05)
        periods = recent([*periods, RequestUsage(1, 1) if number % 10 == 9 else RequestUsage()])
    assert len(periods) <= COUNTS + 20
    assert too_many(periods, 0.05)
    assert len(recent([*periods, RequestUsage(20)])) == COUNTS


LABELS = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80", "shoal.release.errors": "5%"}
UPDATING = UpdateStatus(state=UpdateState.UPDATING, started_at=7)


class Site:
    """A service has one task of a new version and 24 of the old one. Each node sends each task `rate`
    requests a second, after a long history of errors. The nodes in `older` count totals only."""

    def __init__(self, erring: str, rate: int = 2, older: Collection[str] = ()) -> None:
        self.clock = ManualClock()
        self.store = Store(self.clock)
        self.proposer = LocalProposer(self.store)
        self.controller = RequestErrors(self.store, self.clock, self._answer)
        self.trials: Mapping[str, Trial] = {}
        self._tasks = ["new", *(f"old{number}" for number in range(24))]
        self._erring = {id for id in self._tasks if erring and id.startswith(erring)}
        self._rate, self._older, self._begun = rate, older, self.clock.monotonic()

    def _answer(self, nodes: Collection[str], trials: Mapping[str, Trial]) -> Mapping[str, Used]:
        assert "inner" not in nodes
        self.trials, now = trials, self.clock.monotonic()
        each = self._rate * (now - self._begun) // SECOND

        def count(tasks: Collection[str]) -> tuple[int, int]:
            return 9000 + each * len(tasks), 8000 + each * len(self._erring.intersection(tasks))

        apart = {id: TrialUsage(trial.id, *count(trial.tasks)) for id, trial in trials.items()}
        usage = NodeUsage(at=now, requests={"web": RequestUsage(*count(self._tasks))})
        return {
            id: Used(usage if id in self._older else replace(usage, trials=apart), None, {}, now)
            for id in nodes
        }

    async def run(self, labels: dict[str, str] = LABELS) -> Service:
        """Let the update go on for half a minute, and return the service."""
        spec = ServiceSpec(name="web", labels=labels, task_template=TaskSpec(force_update=1))
        done = UpdateStatus(state=UpdateState.COMPLETED)
        plain = {key: value for key, value in LABELS.items() if "http" in key}
        unrouted = {key: value for key, value in LABELS.items() if "http" not in key}
        for each in (
            *(Node(id=id, description=NodeDescription(http_port=80)) for id in ("one", "two")),
            Node(id="inner"),
            Service(id="web", spec=spec, update_status=UPDATING),
            Service(id="calm", spec=ServiceSpec(name="calm", labels=LABELS), update_status=done),
            Service(id="plain", spec=ServiceSpec(name="plain", labels=plain), update_status=UPDATING),
            Service(id="db", spec=ServiceSpec(name="db", labels=unrouted), update_status=UPDATING),
            *(
                Task(
                    id=id,
                    service_id="web",
                    spec=TaskSpec(force_update=int(id == "new")),
                    desired_state=TaskState.RUNNING,
                )
                for id in self._tasks
            ),
        ):
            await self.store.update(lambda tx, each=each: tx.create(each))
        self.written = self.proposer.index
        running = asyncio.create_task(self.controller.run())
        await settle()
        assert self.trials == {"web": Trial(7, ("new",))}
        for _ in range(30):
            await self.clock.advance(SECOND)
        await cancel_and_wait(running)
        assert not any(awaits_requests(each) for each in self.store.view().all(Service) if each.id != "web")
        return self.store.view().get(Service, "web")


@pytest.mark.parametrize("older", [(), ("two",)])
@pytest.mark.parametrize(("erring", "verdict"), [("new", "100% of its HTTP requests fail"), ("old", "")])
async def test_the_new_version_is_judged_by_its_own_requests(
    erring: str, verdict: str, older: tuple[str, ...]
) -> None:
    site = Site(erring, older=older)
    service = await site.run()
    assert service.update_status == replace(UPDATING, failing=verdict, judged=True)
    assert site.proposer.index == site.written + 1
    assert bool(site.trials) == bool(site.controller.reasons) == (not verdict)


async def test_a_safe_stack_s_canary_has_a_default_limit_that_awaits_no_requests() -> None:
    labels = {key: value for key, value in LABELS.items() if "http" in key}
    labels |= {"io.shoal.stack.defaults": "safe", "shoal.release.canary": "1"}
    assert (await Site("new").run(labels)).update_status.failing
    assert not (await Site("old").run(labels)).update_status.failing
    assert not awaits_requests(await Site("new", rate=0).run(labels))


async def test_a_version_without_requests_is_not_taken_for_good() -> None:
    site = Site("new", rate=0)
    assert awaits_requests(await site.run())
    assert "has had 0 of the 20 HTTP requests" in site.controller.reasons["web"]
