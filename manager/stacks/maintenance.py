"""In maintenance, the ingress answers for a stack's routes with 503, and its services run on. Pure."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.api.stacks.maintenance import MaintenanceState
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.extensions.http import http_routes
from cluster.objects import Service, Stack
from cluster.objects.stacks.stack import Maintenance
from cluster.values.timestamps import rfc3339
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.tables import stack_of

MAX_MESSAGE = 2000
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_SHOWN_PORTS = 5


def switch(tx: Transaction, name: str, wanted: Maintenance | None) -> None:
    """Begin a stack's maintenance, change its message or end it."""
    stack = read_stack(tx, name)
    if stack.maintenance is None and not tx.has_in_stack(Service, name):
        raise NotFound(f"stack {name} is not deployed")
    if wanted is not None:
        _check(tx, name, wanted.message)
        wanted = replace(stack.maintenance or wanted, message=wanted.message)
    if wanted != stack.maintenance:
        write_stack(tx, replace(stack, maintenance=wanted))


def _check(view: View, name: str, message: str) -> None:
    if len(message) > MAX_MESSAGE:
        raise InvalidArgument(f"the message has {len(message)} characters; the limit is {MAX_MESSAGE}")
    if control := _CONTROL.search(message):
        raise InvalidArgument(f"the message contains the control character {control[0]!r}: remove it")
    if not any(http_routes(each.spec) for each in view.of_stack(Service, name)):
        raise FailedPrecondition(
            f"stack {name} has no HTTP route, and published ports can't show a maintenance page: "
            "give its web service a route with `x-shoal: {http: {host: NAME, port: PORT}}`"
        )


def state_of(view: View, name: str) -> MaintenanceState:
    """Return a stack's maintenance as the API shows it."""
    stack = view.get(Stack, name)
    if stack is None or (stored := stack.maintenance) is None:
        return MaintenanceState()
    return MaintenanceState(
        True, stored.message, stored.user, rfc3339(stored.since), [*_uncovered(view, name)]
    )


def bypass_warnings(view: View, old: Service | None, new: Service) -> list[str]:
    """Return a warning if a change, such as a rollback, publishes a port of a stack in maintenance."""
    published = {each.published_port for each in old.spec.ports} if old else set()
    opens = any(each.published_port not in published for each in new.spec.ports)
    if not opens or (stack := view.get(Stack, stack_of(new))) is None or stack.maintenance is None:
        return []
    return [
        f"service {new.spec.name} publishes a new port, where visitors bypass the stack's maintenance page"
    ]


def _uncovered(view: View, name: str) -> Iterator[str]:
    for service in sorted(view.of_stack(Service, name), key=lambda each: each.spec.name):
        if ports := (service.endpoint.ports if service.endpoint else ()) or service.spec.ports:
            numbers = ", ".join(str(each.published_port or "any") for each in ports[:_SHOWN_PORTS])
            more = ", …" if len(ports) > _SHOWN_PORTS else ""
            yield f"maintenance does not cover the published ports of {service.spec.name}: {numbers}{more}"
