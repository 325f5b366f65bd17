"""An agent that is asked how its node is."""

import asyncio

from cluster.protocol.diagnosis import Meet, NodeReport
from cluster.protocol.messages import AgentMessage, Diagnosis, DiagnosisRequest, DiagnosisStep, ManagerMessage
from tests.fakes.clock import ManualClock, settle
from worker.agent.diagnosis import DiagnosisResponder
from worker.agent.find_leader import SessionClosed

REPORT = NodeReport(mtu=1500)


class Channel:
    """To the manager."""

    def __init__(self) -> None:
        self.sent: list[AgentMessage] = []
        self.closed = False

    async def send(self, message: AgentMessage) -> None:
        if self.closed:
            raise SessionClosed("closed")
        self.sent.append(message)

    async def receive(self) -> ManagerMessage:
        raise NotImplementedError

    async def close(self) -> None: ...


class Node:
    """What answers for the node, when a test lets it."""

    def __init__(self) -> None:
        self.done = asyncio.Event()
        self.asked: list[int] = []

    async def __call__(self, request: DiagnosisRequest) -> NodeReport:
        self.asked.append(request.request)
        await self.done.wait()
        return REPORT


def question(number: int) -> DiagnosisRequest:
    return DiagnosisRequest(request=number, token=bytes(16), nodes={})


async def test_it_says_at_once_that_it_is_there_and_later_what_it_found() -> None:
    node, channel, clock = Node(), Channel(), ManualClock()
    diagnosing = DiagnosisResponder(node, clock)
    diagnosing.begin(question(7), channel)
    await settle()
    assert channel.sent == [Diagnosis(request=7, clock=clock.now())]
    node.done.set()
    await settle()
    assert channel.sent[1:] == [Diagnosis(request=7, clock=clock.now(), report=REPORT)]


async def test_it_takes_its_next_step_when_the_manager_says_so() -> None:
    async def examine(request: DiagnosisRequest, meet: Meet | None = None) -> NodeReport:
        assert meet is not None
        await meet()
        await meet()
        return REPORT

    channel, diagnosing = Channel(), DiagnosisResponder(examine, ManualClock())
    diagnosing.begin(DiagnosisRequest(request=7, token=bytes(16), nodes={}, in_steps=True), channel)
    await settle()
    for request, steps in ((6, [0, 1]), (7, [0, 1, 2]), (7, [0, 1, 2, 3])):
        diagnosing.proceed(DiagnosisStep(request=request))
        await settle()
        assert [each.step for each in channel.sent] == steps
    assert [each.report for each in channel.sent] == [None, None, None, REPORT]


async def test_a_newer_question_takes_an_older_ones_place() -> None:
    node, channel = Node(), Channel()
    diagnosing = DiagnosisResponder(node, ManualClock())
    diagnosing.begin(question(1), channel)
    await settle()
    diagnosing.begin(question(2), channel)
    await settle()
    node.done.set()
    await settle()
    reports = [each.request for each in channel.sent if isinstance(each, Diagnosis) and each.report]
    assert reports == [2]


async def test_the_end_of_the_session_ends_it_quietly() -> None:
    node, channel = Node(), Channel()
    diagnosing = DiagnosisResponder(node, ManualClock())
    diagnosing.begin(question(1), channel)
    await settle()
    channel.closed = True
    node.done.set()
    await settle()
    diagnosing.begin(question(2), channel)
    diagnosing.close()
    await settle()
    assert len(channel.sent) == 1


def test_an_agent_without_anyone_to_ask_does_not_offer_it() -> None:
    assert not DiagnosisResponder(None, ManualClock()).possible
