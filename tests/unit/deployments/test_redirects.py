"""The leader follows a probe's redirects within the stack's routes, and judges by where they end."""

from collections.abc import Mapping
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, Service, Task, TaskStatus
from cluster.protocol.messages import Usage, UsageRequest
from cluster.protocol.usage import (
    MAX_REDIRECTS,
    NOT_SENT,
    ErrorReading,
    NodeUsage,
    Probe,
    ProbeResult,
    RequestUsage,
)
from cluster.seams import SECOND
from cluster.spec import ServiceSpec, UpdateConfig
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.deployments.judging.routes import fault_of
from manager.dispatcher.queries.answers import Answers, Count
from manager.dispatcher.queries.inquiries import Inquiries
from manager.dispatcher.queries.route_probes import probe_of
from manager.dispatcher.sessions import Sessions
from tests.fakes.clock import ManualClock
from tests.unit.replicated_volumes.sync_volumes import view_of


def routed(id: str, node: str, stack: str = "shop", **route: str) -> tuple[Service, Task]:
    labels = {f"shoal.http.{key.replace('_', '-')}": text for key, text in {"port": "80", **route}.items()}
    running = TaskStatus(state=TaskState.RUNNING)
    return (
        Service(id=id, spec=ServiceSpec(name=id, labels={STACK: stack, **labels})),
        Task(id=id, service_id=id, node_id=node, desired_state=TaskState.RUNNING, status=running),
    )


UNJUDGED, UNJUDGED_TASK = routed("unjudged", "n1", host="unjudged.test")
VIEW = view_of(
    Node(id="n1", description=NodeDescription(http_port=8080)),
    *routed("web", "n1", host="shop.test"),
    *routed("api", "n2", host="shop.test", path="/api", strip_prefix="true"),
    *routed("login", "n2", host="*.login.test", tls="certificate"),
    *routed("old", "n1", host="old.test", path="/a", redirect="shop.test/b"),
    *routed("circle", "n1", host="a.test", redirect="b.test"),
    *routed("elcric", "n1", host="b.test", redirect="a.test"),
    *routed("grpc", "n1", host="grpc.test", protocol="h2c"),
    *routed("blog", "n1", "other", host="shop.test,blog.test", path="/blog"),
    routed("stopped", "n1", host="stopped.test")[0],
    replace(UNJUDGED, spec=replace(UNJUDGED.spec, update_config=UpdateConfig(failure_action="continue"))),
    UNJUDGED_TASK,
)


class Cluster:
    """Two nodes answer from `pages`, by task and URL: with a status, or a Location. Other pages give 500."""

    def __init__(self, pages: Mapping[str, int | str]) -> None:
        self._pages, self._clock, self._sessions = pages, ManualClock(), Sessions()
        self._asked: dict[str, UsageRequest] = {}
        self.requested: list[str] = []
        for id in ("n1", "n2"):
            # Like a real node, it ignores a request while it works on another.
            self._sessions[id] = Mock(node_id=id, send=lambda asked, id=id: self._asked.setdefault(id, asked))
        self.inquiries = Inquiries(Mock(view=lambda: VIEW), self._clock, Mock(), self._sessions)

    def probe(self, service_id: str = "web") -> Answers:
        """Run one probe to its end. No time passes."""
        self.inquiries.answers(["n1", "n2"], {service_id: probe_of(VIEW, service_id)})
        while self._asked:
            id = min(self._asked)
            probed = {key: self._answer(id, each) for key, each in self._asked.pop(id).probes.items()}
            usage = NodeUsage(self._clock.monotonic(), probed=probed)
            self.inquiries.answered(self._sessions[id], Usage(usage=usage))
        ((id, answers),) = self.inquiries.answers((), {}).answers.items()
        assert id == service_id
        return answers

    def _answer(self, node_id: str, probe: Probe) -> ProbeResult:
        assert node_id == VIEW.get(Task, probe.task_id).node_id
        url = f"{probe.scheme}://{probe.host}{probe.path}?{probe.query}".removesuffix("?")
        self.requested.append(f"{probe.task_id} {url}")
        page, now = self._pages.get(self.requested[-1], 500), self._clock.monotonic()
        return (
            ProbeResult(page, now)
            if isinstance(page, int)
            else ProbeResult(307, now, location=page, request=probe)
        )


def statuses(answers: Answers) -> list[int]:
    return [status for _, status in answers.probes]


@pytest.mark.parametrize(
    ("location", "requested"),
    [
        ("/login?next=/#top", "web http://shop.test/login?next=/"),
        ("a/../login", "web http://shop.test/login"),
        ("https://SHOP.test:443", "web https://shop.test/"),
        ("//shop.test:8080/login", "web http://shop.test/login"),
        ("/apiary", "web http://shop.test/apiary"),
        ("/api", "api http://shop.test/"),
        ("/api/v1", "api http://shop.test/v1"),
        ("http://eu.login.test/in", "login https://eu.login.test/in"),
        ("http://old.test/a/c?d", "web http://shop.test/b/c?d"),
    ],
)
def test_a_redirect_within_the_stack_is_followed(location: str, requested: str) -> None:
    cluster = Cluster({"web http://shop.test/": location})
    answers = cluster.probe()
    assert cluster.requested == ["web http://shop.test/", requested]
    assert (statuses(answers), answers.redirected) == ([500], True)


@pytest.mark.parametrize(
    "location",
    [
        "http://elsewhere.test/",
        "http://shop.test@elsewhere.test/",
        "http://shop.test:81/",
        "http://shop.test:0/",
        "http://shop.test:x/",
        "http://[shop.test/",
        "ftp://shop.test/",
        "http://login.test/",
        "http://a.b.login.test/",
        "http://*.login.test/",
        "/blog/post",
        "http://grpc.test/",
        "http://stopped.test/",
        "http://unjudged.test/",
        "http://a.test/",
        "/",
    ],
)
def test_any_other_redirect_is_the_result(location: str) -> None:
    cluster = Cluster({"web http://shop.test/": location})
    assert statuses(cluster.probe()) == [307]
    assert cluster.requested == ["web http://shop.test/"]


def test_a_location_is_relative_to_the_url_that_a_visitor_sees() -> None:
    cluster = Cluster({"api http://shop.test/": "v1", "api http://shop.test/v1": "../in"})
    assert statuses(cluster.probe("api")) == [500]
    assert cluster.requested[1:] == ["api http://shop.test/v1", "web http://shop.test/in"]


def test_loops_and_long_chains_end() -> None:
    loop = Cluster({"web http://shop.test/": "/a", "web http://shop.test/a": "/"})
    assert (statuses(loop.probe()), len(loop.requested)) == ([307], 2)
    chain = Cluster({f"web http://shop.test/{'a' * length}": "a" * (length + 1) for length in range(50)})
    assert (statuses(chain.probe()), len(chain.requested)) == ([307], MAX_REDIRECTS + 1)


def test_a_target_that_cannot_be_probed_leaves_the_redirect_as_the_answer() -> None:
    cluster = Cluster({"web http://shop.test/": "/api", "api http://shop.test/": NOT_SENT})
    assert statuses(cluster.probe()) == [302]


def test_following_a_redirect_does_not_shorten_the_interval_of_rates() -> None:
    cluster = Cluster({"web http://shop.test/": "/login"})
    cluster.probe()
    assert cluster.inquiries.requests(["n1"], {})["n1"].before is None


@pytest.mark.parametrize(
    ("visitors", "probed", "fails"),
    [
        (RequestUsage(20, 10, redirected=10), 302, True),  # as from a node that reports no Location
        (RequestUsage(20, redirected=20), 500, True),
        (RequestUsage(20, redirected=10), 500, False),
        (RequestUsage(20, redirected=20), 302, False),
        (RequestUsage(500, 3, redirected=497), 302, False),
    ],
)
def test_visitors_who_are_redirected_are_not_served(visitors: RequestUsage, probed: int, fails: bool) -> None:
    answers = Answers((Count(0, SECOND, visitors),), ((SECOND, probed),) * 3)
    fault = fault_of(answers, answers)
    assert (fault and fault.is_proven) is (fails or None)


def test_error_readings_pass_between_this_version_and_one_without_redirects() -> None:
    earlier = msgspec.defstruct("Earlier", ["at", "requests", "failed"], array_like=True)
    encode, decode = msgspec.msgpack.encode, msgspec.msgpack.decode
    assert decode(encode(ErrorReading(1, 9, 3, 4)), type=earlier) == earlier(1, 9, 3)
    assert decode(encode(earlier(1, 9, 3)), type=ErrorReading) == ErrorReading(1, 9, 3, 0)
