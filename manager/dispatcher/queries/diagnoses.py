"""Asks the nodes, over their sessions, for their health and their connectivity to each other."""

import asyncio
import itertools
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import Network, Node, Task
from cluster.protocol.diagnosis import (
    HUNG_SECONDS,
    Answer,
    ClusterDiagnosis,
    DataPath,
    NodeDiagnosis,
    NodeReport,
    TraceQuery,
)
from cluster.protocol.messages import Diagnosis, DiagnosisRequest, DiagnosisStep, ManagerAddress
from cluster.protocol.registries import RegistryAnswer, RegistryQuestion
from cluster.seams import SECOND, Clock, Random
from cluster.states import NodeState
from manager.addresses import manager_addresses
from manager.dispatcher.session import Session
from manager.store import Store, View

ACK_TIMEOUT = 3 * SECOND
"""A node that has not begun to answer within this time counts as silent."""
TIMEOUT = 25 * SECOND
"""This bounds an answer. A whole diagnosis waits so long for a node with a session to begin, or to take a
step."""
_LOOK_AGAIN = SECOND // 10
MAX_TARGETS = 100
"""A node probes at most this many others: in larger clusters not every pair is tried."""
MAX_BRIEF_TARGETS = 20
"""A node that has just joined exchanges probes with at most this many others."""


@dataclass
class _Asked:
    """A node that was asked. Times in ns since the epoch, by this manager's clock."""

    sent: int
    clock: int | None = None
    delay: int = 0
    report: NodeReport | None = None
    gone: bool = False
    """Its session ended meanwhile."""
    step: int | None = 0
    """It has taken so many steps; None: it waits for nobody."""
    waits: Session | None = None
    """This is its session, while it waits for the others."""


@dataclass
class _Question:
    """`asked` by session id."""

    asked: dict[str, _Asked] = field(default_factory=dict)
    news: asyncio.Event = field(default_factory=asyncio.Event)
    in_steps: bool = False


class Diagnoses:
    """This class runs one diagnosis at a time; concurrent callers with the same request share the result."""

    def __init__(self, clock: Clock, rng: Random) -> None:
        self._clock = clock
        self._rng = rng
        self._numbers = itertools.count(1)
        self._questions: dict[int, _Question] = {}
        self._running: dict[tuple[str, bool], asyncio.Task[ClusterDiagnosis]] = {}
        self._alone = asyncio.Lock()

    async def ask(
        self, store: Store, sessions: Mapping[str, Session], asker: str, *, brief: bool = False
    ) -> ClusterDiagnosis:
        """Diagnose all nodes with a session. `asker` is a worker, for which only its own paths are probed, or
        "" for everything. `brief`: only probe, with small packets. Raises Unavailable if another manager
        takes over meanwhile."""
        key = asker, brief
        running = self._running.get(key)
        if running is None:
            running = asyncio.create_task(self._ask(store, sessions, asker, brief=brief), name="diagnosis")
            self._running[key] = running
            running.add_done_callback(lambda _: self._running.pop(key, None))
        await asyncio.wait((running,))  # who asked may go away, and others wait for it
        if running.cancelled():
            raise Unavailable("another manager has just taken over: ask again")
        return running.result()

    async def connect(
        self, sessions: Sequence[Session], places: Sequence[ManagerAddress]
    ) -> dict[str, Mapping[str, str]]:
        """Have nodes connect to these addresses; return each answering node's errors, "" for success."""
        reports = await self._ask_only(sessions, managers=tuple(places))
        return {node_id: report.managers for node_id, report in reports.items() if report is not None}

    async def trace(self, session: Session, query: TraceQuery) -> NodeReport | None:
        """Have a node trace a packet; return None if it does not answer."""
        return (await self._ask_only([session], trace=query))[session.node_id]

    async def access_logs(self, sessions: Sequence[Session], tail: int) -> dict[str, NodeReport | None]:
        """Have nodes send the last lines of their access logs; None for one that does not answer."""
        return await self._ask_only(sessions, access_log=tail)

    async def vacant(
        self, sessions: Mapping[str, Session], paths: Collection[DataPath]
    ) -> frozenset[DataPath]:
        """Return those of the paths of which their own nodes say that they hold no data."""
        node_ids = sorted({each.node_id for each in paths} & sessions.keys())
        able = [sessions[id] for id in node_ids]
        reports = await self._ask_only(able, data_paths=tuple(paths)) if able else {}
        return frozenset(
            each for id, report in reports.items() if report for each in report.vacant if each.node_id == id
        )

    async def absent_images(self, sessions: Mapping[str, Session], names: Sequence[str]) -> frozenset[str]:
        """Return the images that all these nodes lack. A node that is silent may have any."""
        if not (names and sessions):
            return frozenset()
        reports = await self._ask_only(list(sessions.values()), images=tuple(names))
        return frozenset(names).intersection(
            *(each.absent_images if each else () for each in reports.values())
        )

    async def host_paths(
        self, sessions: Mapping[str, Session], paths: Sequence[str], images: Sequence[str]
    ) -> dict[str, NodeReport]:
        """Have all nodes describe these paths and say which images they lack; return the reports by node id.

        A silent node has no report.
        """
        able = list(sessions.values())
        reports = await self._ask_only(able, host_paths=tuple(paths), images=tuple(images)) if able else {}
        return {id: report for id, report in reports.items() if report is not None}

    async def postgres_data(
        self, sessions: Mapping[str, Session], paths: Sequence[DataPath], images: Sequence[str]
    ) -> dict[str, NodeReport]:
        """Have the nodes of these paths describe PostgreSQL's files there, and the images; by node id."""
        node_ids = sorted({each.node_id for each in paths} & sessions.keys())
        able = [sessions[id] for id in node_ids]
        reports = await self._ask_only(able, postgres_data=tuple(paths), images=tuple(images)) if able else {}
        return {id: report for id, report in reports.items() if report is not None}

    async def ask_registries(
        self, session: Session, questions: Sequence[RegistryQuestion]
    ) -> Sequence[RegistryAnswer]:
        """Have a node ask registries; return no answers if it is silent."""
        report = (await self._ask_only([session], registries=tuple(questions)))[session.node_id]
        return report.registries if report is not None else ()

    async def _ask_only(self, sessions: Sequence[Session], **fields: Any) -> dict[str, NodeReport | None]:
        """Ask for these fields of a request, without probes or checks; return the reports by node id."""
        async with self._alone:
            request = DiagnosisRequest(request=0, token=self._token(), nodes={}, examine=False, **fields)
            question = await self._put((session, request) for session in sessions)
        return {session.node_id: question.asked[session.id].report for session in sessions}

    def close(self) -> None:
        """Cancel the running diagnoses, as this manager no longer leads."""
        for running in self._running.values():
            running.cancel()

    def answered(self, session: Session, message: Diagnosis) -> None:
        """Record a node's first acknowledgement, or its report."""
        question = self._questions.get(message.request)
        asked = question.asked.get(session.id) if question is not None else None
        if question is None or asked is None:
            return
        if asked.clock is None:
            asked.clock = message.clock - (asked.sent + self._clock.now()) // 2
            asked.delay = max(0, self._clock.now() - asked.sent)
        asked.report, asked.step = message.report or asked.report, message.step
        asked.waits = session if message.step and message.report is None else None
        question.news.set()

    def closed(self, session: Session) -> None:
        """Stop waiting for the answers of a session that ended."""
        for question in self._questions.values():
            if (asked := question.asked.get(session.id)) is not None:
                asked.gone = True
                question.news.set()

    async def _gather(self, store: Store, sessions: Mapping[str, Session]) -> None:
        """Wait a moment for nodes that are between two sessions, as all are under a new leader."""
        until = self._clock.monotonic() + ACK_TIMEOUT
        while self._clock.monotonic() < until and any(
            node.status.state is NodeState.READY and node.id not in sessions
            for node in store.view().all(Node)
        ):
            await self._clock.sleep(_LOOK_AGAIN)

    async def exchange(self, store: Store, sessions: Mapping[str, Session]) -> ClusterDiagnosis:
        """Have all nodes probe each other with small packets, without any other checks."""
        return await self._ask(store, sessions, "", brief=True)

    async def _await_keys(self, store: Store, node_id: str) -> None:
        """Wait a moment for the tunnels of a node that has just joined, if its mesh is encrypted."""
        until = self._clock.monotonic() + 2 * ACK_TIMEOUT
        while self._clock.monotonic() < until and _lacks_keys(store.view(), node_id):
            await self._clock.sleep(_LOOK_AGAIN)

    async def _ask(
        self, store: Store, every_session: Mapping[str, Session], asker: str, *, brief: bool
    ) -> ClusterDiagnosis:
        await self._await_keys(store, asker)
        async with self._alone:
            await self._gather(store, every_session)
            view, sessions = store.view(), dict(every_session)
            nodes = sorted(view.all(Node), key=lambda node: (node.description.hostname, node.id))
            able = [node for node in nodes if node.id in sessions]
            able.sort(key=_likely_trouble)
            if brief and asker:
                others = [node for node in able if node.id != asker][:MAX_BRIEF_TARGETS]
                able = [*others, *(node for node in able if node.id == asker)]
            # Probes from or to a missing address would be lost, and a firewall be blamed.
            waiting = {node.id for node in nodes if node.description.missing_addresses}
            probing = [] if asker in waiting else [node.id for node in able if node.id not in waiting]
            targets = _targets(probing, asker)
            places = {node.id: _place(node) for node in able}
            token = self._token()
            managers = () if brief else manager_addresses(view)
            question = await self._put(
                (
                    sessions[node.id],
                    DiagnosisRequest(
                        request=0,
                        token=token,
                        nodes={each: places[each] for each in targets.get(node.id, ())},
                        managers=tuple(
                            each
                            for each in managers
                            if each.node_id != node.id and waiting.isdisjoint((each.node_id, node.id))
                        ),
                        examine=not brief and asker in ("", node.id),
                        brief=brief,
                        in_steps=not brief,
                    ),
                )
                for node in able
            )
            for session in every_session.values():  # a node that has a new session is not away
                if (first := sessions.get(session.node_id)) is not None and first.id in question.asked:
                    question.asked[first.id].gone = False
            cluster = view.cluster()
            plain = _plain_networks(view, asker)
            return ClusterDiagnosis(
                nodes=tuple(
                    replace(
                        _told(node, sessions.get(node.id), question, targets.get(node.id, ())),
                        plain_networks=None if plain is None else tuple(sorted(plain.get(node.id, ()))),
                    )
                    for node in (able if brief else nodes)
                ),
                data_port=cluster.data_path_port if cluster is not None else 0,
                only=asker,
            )

    def _token(self) -> bytes:
        return self._rng.getrandbits(128).to_bytes(16, "big")

    async def _put(self, requests: Iterable[tuple[Session, DiagnosisRequest]]) -> _Question:
        """Ask each node its part of one question, and wait until all have answered, or will not."""
        number, question = next(self._numbers), _Question()
        self._questions[number] = question
        for session, request in requests:
            question.asked[session.id] = _Asked(self._clock.now())
            question.in_steps = request.in_steps
            session.send(replace(request, request=number))
        try:
            await self._await_answers(number, question)
        finally:
            del self._questions[number]
        return question

    async def _await_answers(self, number: int, question: _Question) -> None:
        begun = self._clock.monotonic()
        silent, limit = (TIMEOUT, HUNG_SECONDS * SECOND) if question.in_steps else (ACK_TIMEOUT, TIMEOUT)
        while True:
            question.news.clear()
            waited = self._clock.monotonic() - begun
            open_ = [each for each in question.asked.values() if each.report is None and not each.gone]
            for each in _may_proceed(open_, waited):
                if each.waits is not None:
                    each.waits.send(DiagnosisStep(request=number))
                    each.waits = None
            if waited >= silent:
                open_ = [each for each in open_ if each.clock is not None]
            if not open_ or waited >= limit:
                return
            left = silent - waited if waited < silent else TIMEOUT - waited % TIMEOUT
            waiting = (
                asyncio.ensure_future(question.news.wait()),
                asyncio.ensure_future(self._clock.sleep(left)),
            )
            try:
                await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for wait in waiting:
                    wait.cancel()


def _may_proceed(nodes: Sequence[_Asked], waited: int) -> list[_Asked]:
    """Return the nodes that are ahead of none. Beside one that waits for nobody, all go."""
    steps = [each.step for each in nodes if each.step is not None]
    if len(steps) < len(nodes):
        return list(nodes)
    reached = max(min(steps, default=0), waited // TIMEOUT)
    return [each for each, step in zip(nodes, steps, strict=True) if step <= reached]


def _targets(nodes: Sequence[str], asker: str) -> dict[str, tuple[str, ...]]:
    """Whom each node sends to: the others, in a large cluster those that follow it."""
    if asker:
        others = tuple(each for each in nodes if each != asker)
        return {each: others[:MAX_TARGETS] if each == asker else (asker,) for each in nodes}
    twice = [*nodes, *nodes]
    return {
        each: tuple(twice[at + 1 : at + 1 + min(len(nodes) - 1, MAX_TARGETS)])
        for at, each in enumerate(nodes)
    }


def _likely_trouble(node: Node) -> tuple[bool, bool]:
    """Order nodes so that those which can't be reached come first, side by side, and probe each other."""
    return node.nat is None or node.nat.followed, node.manager_status is None


def _lacks_keys(view: View, node_id: str) -> bool:
    node = view.get(Node, node_id)
    if node is None or node.description.encryption.keys or not node.description.encryption.works:
        return False
    return any(network.spec.ingress and network.encrypted for network in view.all(Network))


def _plain_networks(view: View, asker: str) -> Mapping[str, Collection[str]] | None:
    """Return the unencrypted overlays of each node, of which a worker learns only those that it has itself.
    None: all nodes need plain VXLAN, for the mesh or since nothing is encrypted."""
    overlays = [network for network in view.all(Network) if network.driver == "overlay"]
    plain = {network.id: network for network in overlays if not network.encrypted}
    if len(plain) == len(overlays) or any(network.spec.ingress for network in plain.values()):
        return None
    by_node = {node.id: {each.network_id for each in node.containers} for node in view.all(Node)}
    for task in view.all(Task):
        if task.node_id in by_node and not task.desired_state.stops:
            by_node[task.node_id].update(each.network_id for each in task.networks)
    told = plain.keys() & by_node.get(asker, ()) if asker else plain.keys()
    return {node_id: networks & told for node_id, networks in by_node.items()}


def _place(node: Node) -> str:
    return node.data_path_address or node.status.address


def _told(
    node: Node, session: Session | None, question: _Question, targets: tuple[str, ...]
) -> NodeDiagnosis:
    asked = question.asked.get(session.id) if session is not None else None
    answer: Answer = "away" if session is None else "old"
    if asked is not None:
        without: Answer = "away" if asked.gone else "silent" if asked.clock is None else "part"
        answer = "full" if asked.report is not None else without
    return NodeDiagnosis(
        id=node.id,
        hostname=node.description.hostname,
        address=_place(node),
        manager=node.manager_status.address if node.manager_status is not None else "",
        answer=answer,
        clock=asked.clock if asked is not None else None,
        asked=targets,
        report=asked.report if asked is not None else None,
        delay=asked.delay if asked is not None else 0,
        public_address=node.public_address,
        missing_addresses=node.description.missing_addresses,
    )
