"""An ingress whose answers a test decides."""

from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from cluster.objects import Node
from cluster.protocol.usage import NodeUsage, Probe, ProbeResult, RequestUsage
from manager.dispatcher.queries.answers import AnswerLog, Heard
from manager.dispatcher.queries.usages import ASK_AGAIN
from tests.unit.deployments.following import problems
from tests.unit.deployments.live import Json, Live

ROUTE = {"Labels": {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}}


async def route_errors(live: Live) -> str:
    found = (each for each in (await problems(live)).values() if each.kind.name == "route-errors")
    return " ".join(f"{each.text} {each.advice}" for each in found)


class Ingress:
    """The proxy gets `visits` requests for each sample. It answers 502 without web, and 500 for a bad one."""

    def __init__(self, live: Live, visits: int) -> None:
        self._live, self._visits, self._log = live, visits, AnswerLog()
        self._sample = NodeUsage(at=live.clock.monotonic())
        self.status: Callable[[], int] = self._status_of_web
        self.of_probe: Callable[[int], int] = lambda status: status
        self.interval = ASK_AGAIN

    async def open(self, *services: Json) -> "Ingress":
        node = self._live.view.get(Node, "host1")
        opened = replace(node, description=replace(node.description, http_port=80))
        await self._live.store.update(lambda tx: tx.update(opened))
        self._live.ask_routes = self._ask
        self.first_release = await self._live.deploy(*services)
        return self

    def _status_of_web(self) -> int:
        images = self._live.images().get("web")
        return 502 if not images else 500 if "bad" in min(images) else 200

    def _ask(self, nodes: Collection[str], probes: Mapping[str, Probe]) -> Heard:
        clock, before = self._live.clock, self._sample
        if nodes and self._live.images().get("proxy") and clock.monotonic() - before.at >= self.interval:
            id, status = self._live.service("proxy").id, self.status()
            old = before.requests.get(id, RequestUsage())
            new = RequestUsage(old.requests + self._visits, old.failed + self._visits * (status >= 500))
            result = ProbeResult(self.of_probe(status), clock.monotonic())
            self._sample = NodeUsage(
                clock.monotonic(), requests={id: new}, probed=dict.fromkeys(probes, result)
            )
            self._log.add("host1", before, self._sample, clock.now())
        return self._log.heard(["host1"], clock.now())
