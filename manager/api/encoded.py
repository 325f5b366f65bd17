"""Lists are encoded once and cached: stored objects are immutable, so their JSON stays valid.

Objects and tables of the store are immutable. An answer is given again when every table that it was made
from is still the very same; otherwise what is new is encoded, and put together with the pieces of the other
objects. Nothing expires and nothing can be stale.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from functools import partial
from typing import Any, Generic, TypeVar

import msgspec
from aiohttp import web

from cluster.engine_json import Json, service_json, tasks_json
from cluster.objects import Network, Node, Service, StoreObject, Task
from cluster.system.turns import Turns
from manager.explain.ports import Notices
from manager.store import View

T = TypeVar("T", bound=StoreObject)
MAX_ANSWERS = 16
MAX_BYTES = 16 << 20
"""The cached responses take at most so many bytes together. A larger one is not cached."""
_SLACK = 100
_CHEAPER = 10
"""So many tasks are listed in the time that it takes to decide about one."""
_LONG = 200
"""A filter of so many characters takes as long as the listing itself."""
_encoder = msgspec.json.Encoder()


class Pieces(Generic[T]):
    """Pieces caches the JSON of single objects, thread-safely. `others` is what else the JSON depends on."""

    def __init__(self, kind: type[T]) -> None:
        self._kind = kind
        self._known: dict[str, tuple[T, tuple[object, ...], bytes]] = {}

    def of(
        self,
        view: View,
        objects: Iterable[T],
        others: Callable[[T], tuple[object, ...]],
        described: Callable[[list[T]], Iterable[Any]],
    ) -> list[bytes]:
        """Return the objects' JSON in their order; `described` makes plain data of those not cached."""
        result: list[bytes] = []
        new: list[tuple[int, T, tuple[object, ...]]] = []
        for obj in objects:
            inputs = others(obj)
            known = self._known.get(obj.id)
            if known is not None and known[0] is obj and known[1] == inputs:
                result.append(known[2])
            else:
                new.append((len(result), obj, inputs))
                result.append(b"")
        values = described([obj for _, obj, _ in new])
        for (place, obj, inputs), value in zip(new, values, strict=True):
            result[place] = piece = _encoder.encode(value)
            self._known[obj.id] = (obj, inputs, piece)
        if len(self._known) > 2 * view.count(self._kind) + _SLACK:
            self._known = {id: known for id, known in self._known.copy().items() if view.get(self._kind, id)}
        return result


class Encoded:
    """Encoded caches a manager's list responses."""

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._answers: OrderedDict[Hashable, tuple[tuple[object, ...], bytes]] = OrderedDict()
        self._bytes = 0
        self._tasks = Pieces(Task)
        self._services = Pieces(Service)

    async def answer(
        self, what: Hashable, view: View, kinds: tuple[type[StoreObject], ...], make: Callable[[], bytes]
    ) -> bytes:
        """Return the response to `what`, which `make` builds from the view's tables of these kinds only.

        In a large cluster that takes seconds, and is done in a thread: agents would miss their manager.
        """
        tables = tuple(view.table(kind.kind) for kind in kinds)
        kept = self._answers.get(what)
        if kept is not None and all(a is b for a, b in zip(kept[0], tables, strict=True)):
            self._answers.move_to_end(what)
            return kept[1]
        size = view.count(Service) + view.count(Task) // _CHEAPER
        made = await self._turns.compute(make, size * (1 + len(str(what)) // _LONG))
        self._forget(what)
        if len(made) <= MAX_BYTES:
            self._answers[what] = (tables, made)
            self._bytes += len(made)
            while len(self._answers) > MAX_ANSWERS or self._bytes > MAX_BYTES:
                self._forget(next(iter(self._answers)))
        return made

    def _forget(self, what: Hashable) -> None:
        kept = self._answers.pop(what, None)
        if kept is not None:
            self._bytes -= len(kept[1])

    def tasks(self, view: View, tasks: Iterable[Task]) -> bytes:
        """Encode the body of GET /tasks."""
        network = partial(view.get, Network)
        notices = Notices(view)

        def others(task: Task) -> tuple[object, ...]:
            return notices.of(task), *(network(attachment.network_id) for attachment in task.networks)

        def described(new: list[Task]) -> list[Json]:
            return tasks_json([notices.told(task) for task in new], network, lambda id: view.get(Service, id))

        return _list(self._tasks.of(view, tasks, others, described))

    def services(
        self, view: View, services: list[Service], status: Callable[[Service], tuple[int, int, int]] | None
    ) -> bytes:
        """Encode the body of GET /services, with each one's running, desired and completed tasks."""
        network = partial(view.get, Network)

        def networks(service: Service) -> tuple[object, ...]:
            endpoint = service.endpoint
            return tuple(network(vip.network_id) for vip in (endpoint.virtual_ips if endpoint else ()))

        pieces = self._services.of(
            view, services, networks, lambda new: (service_json(s, network) for s in new)
        )
        if status is None:
            return _list(pieces)
        return _list(_with_status(piece, status(s)) for piece, s in zip(pieces, services, strict=True))


ENCODED: web.AppKey[Encoded] = web.AppKey("encoded", Encoded)
OF_TASKS = (Task, Network, Service, Node)
OF_SERVICES = (Service, Task, Network, Node)


def _list(pieces: Iterable[bytes]) -> bytes:
    return b"[" + b",".join(pieces) + b"]"


def _with_status(piece: bytes, status: tuple[int, int, int]) -> bytes:
    return (
        piece[:-1] + b',"ServiceStatus":{"RunningTasks":%d,"DesiredTasks":%d,"CompletedTasks":%d}}' % status
    )
