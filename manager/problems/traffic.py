"""These are the problems of ports and routes: a service's tasks run, and requests don't reach them. Pure."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.values.problem import Area, Kind, Level, Problem
from manager.explain.formatting import sentence
from manager.explain.http import ENABLE_INGRESS, HttpCause, http_faults
from manager.explain.ports import TAKEN_PORT_ADVICE, closed_port_advice
from manager.problems.nodes import node_kind, of_node
from manager.problems.services import of_service, service_kind, tasks_key
from manager.problems.snapshot import Detector, Snapshot
from manager.problems.standing import Standing

_NO_INGRESS_KEY = "ingress"

NO_INGRESS = Kind(
    "no-ingress",
    "cluster",
    Area.CLUSTER,
    Level.CRITICAL,
    meaning="Services have routes, but no node accepts HTTP or HTTPS requests for them.",
    cure=ENABLE_INGRESS,
    ended="Every route now has an ingress node.",
    hold=30 * SECOND,
)
INGRESS_FAILS = node_kind(
    "node-ingress-fails",
    level=Level.CRITICAL,
    meaning="A node's HTTP ingress is not running.",
    cure="Fix the reported error. `shoal ingress status` shows the state of the ingress on each node.",
    ended="The HTTP ingress of node {subject} no longer fails.",
)
PORT_TAKEN = service_kind(
    "port-taken",
    meaning="A service's published port is in use by another program on a node.",
    cure=TAKEN_PORT_ADVICE,
    ended="The ports of service {subject} are no longer in use by another program.",
)
UNREACHED = service_kind(
    "route-fails",
    level=Level.CRITICAL,
    meaning="Requests to a service's route fail, for example with 503. The route has a wrong port, an "
    "invalid password or certificate secret, or no ingress that serves it.",
    cure="Correct the label or the secret that the message names.",
    ended="The routes of service {subject} no longer fail.",
)
NO_CERTIFICATE = service_kind(
    "certificate-missing",
    level=Level.CRITICAL,
    meaning="A route is still waiting for its first ACME certificate.",
    cure="Fix the cause that `shoal certificate ls` shows, then run `shoal certificate retry`.",
    ended="Service {subject} no longer waits for a certificate.",
    hold=120 * SECOND,
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    nodes = list(snapshot.view.all(Node))
    for node in nodes:
        if node.status.state is NodeState.READY and (trouble := node.description.http_trouble):
            text = sentence(f"node {node.display_name} takes no HTTP requests: {trouble}")
            yield of_node(node, INGRESS_FAILS, "ingress", text, INGRESS_FAILS.cure)
    faults = (fault for standing in snapshot.standings for fault in standing.http_faults)
    if fault := next((each for each in faults if each.cause is HttpCause.NO_INGRESS), None):
        ingress = tuple(
            each.id for each in nodes if each.description.http_port or each.description.https_port
        )
        yield Problem(
            _NO_INGRESS_KEY,
            # Each service has its own problem, which lists its host names.
            "Some routes are unreachable because no node accepts requests for them.",
            fault.advice,
            kind=NO_INGRESS,
            subject="ingress",
            nodes=ingress,
        )
    for standing in snapshot.standings:
        yield from _of_service(snapshot, standing)


def _of_service(snapshot: Snapshot, standing: Standing) -> Iterator[Problem]:
    service = standing.service
    lead = f"Service {service.spec.name}: {len(standing.running)} of {standing.desired} running."
    if standing.closed_ports:
        text = f"{lead} {sentence(standing.closed_ports[0])}"
        yield of_service(service, PORT_TAKEN, "ports", text, closed_port_advice(snapshot.view, service))
    if standing.http_faults and (faults := list(http_faults(snapshot.view, service, snapshot.board))):
        first = min(faults, key=lambda each: each.cause)
        kind = NO_CERTIFICATE if first.cause is HttpCause.NO_CERTIFICATE else UNREACHED
        parents = {
            HttpCause.NO_INGRESS: _NO_INGRESS_KEY,
            HttpCause.INGRESS_FAILS: f"ingress/{first.node_id}",
            HttpCause.WRONG_PORT: tasks_key(service.id),
        }
        problem = of_service(service, kind, "http", f"{lead} {sentence(first.why)}", first.advice)
        yield problem._replace(causes=(first.cause.name.lower(),), part_of=parents.get(first.cause, ""))


DETECTOR = Detector((NO_INGRESS, INGRESS_FAILS, PORT_TAKEN, UNREACHED, NO_CERTIFICATE), _detect)
