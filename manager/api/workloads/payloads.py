"""/secrets and /configs create, list, inspect, update (labels only) and delete in the same way.

Shoal's own: POST /shoal/secrets/{id}/versions and /shoal/configs/{id}/versions, new content for a name,
and POST /shoal/versions for several names at once.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Generic, TypeVar

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.filters import Filters
from cluster.api.request import api_version, body, object_version, parse_filters
from cluster.engine_json import Json, config_json, secret_json
from cluster.errors import InvalidArgument
from cluster.ids import new_id
from cluster.objects import Config, Secret
from cluster.rbac import UserRole
from cluster.spec import ConfigSpec, SecretSpec
from cluster.validation.specs import check_labels, check_values
from manager.admission.lookup import find
from manager.admission.payloads import add_payload, check_payload
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.pacing import list_answer
from manager.api.reads import state
from manager.api.versions import check_templating
from manager.stacks.records import is_safe
from manager.store import ChangeTooLarge, Transaction, View
from manager.store.tables import stack_of
from manager.versions import kept_labels
from manager.versions.payloads import (
    Outcome,
    caught_up,
    check_unused,
    replaced,
    replaced_together,
)

_FILTERS = frozenset({"id", "label", "name", "names"})
_Payload = TypeVar("_Payload", bound=Secret | Config)
_Spec = TypeVar("_Spec", bound=SecretSpec | ConfigSpec)


def _listed(payload: Secret | Config, filters: Filters) -> bool:
    return (
        filters.prefix("id", payload.id)
        and filters.prefix("name", payload.spec.name)
        and filters.exact("names", payload.spec.name)
        and filters.swarm_labels(payload.spec.labels)
    )


def _relabelled(view: View, old: _Payload, spec: SecretSpec | ConfigSpec) -> _Payload:
    """The object with new labels. Data may be given again unchanged (as `stack deploy` does)."""
    check_values(spec)
    check_labels(spec.labels)
    same_name = not spec.name or spec.name == old.spec.name
    same_data = not spec.data or spec.data == old.spec.data
    if not same_name or not same_data:
        message = "only updates to Labels are allowed"
        if same_name and is_safe(view, stack_of(old)):
            message += f". To give the {old.kind} its new content, deploy with `shoal deploy`"
        raise InvalidArgument(message)
    return replace(old, spec=replace(old.spec, labels=kept_labels(old.spec.labels, spec.labels)))


@dataclass(frozen=True)
class Payloads(Generic[_Payload, _Spec]):
    """These handlers serve secrets or configs. `shown` returns an object's JSON."""

    kind: type[_Payload]
    spec: type[_Spec]
    shown: Callable[[_Payload], Json]

    def _named(self, view: View, request: web.Request) -> _Payload:
        return find(view, self.kind, request.match_info["id"])

    def _shown_to(self, request: web.Request, payload: _Payload) -> Json:
        """Viewers get no content."""
        shown = self.shown(payload)
        if "Data" in shown["Spec"] and not caller(request).may(UserRole.DEPLOYER):
            shown["Spec"]["Data"] = ""
        return shown

    async def index(self, request: web.Request) -> web.Response:
        """GET /secrets."""
        filters = parse_filters(request, _FILTERS)
        view = await state(request)
        shown = (
            self._shown_to(request, each) if _listed(each, filters) else None for each in view.all(self.kind)
        )
        return await list_answer(request, shown)

    async def inspect(self, request: web.Request) -> web.Response:
        """GET /secrets/{id}."""
        return answer(self._shown_to(request, self._named(await state(request), request)))

    async def create(self, request: web.Request) -> web.Response:
        """POST /secrets/create."""
        access, kind = request.app[ACCESS], self.kind.kind
        spec = await body(request, self.spec)
        check_templating(spec.templating, kind, api_version(request))
        id, labelled = new_id(access.rng), replace(spec, labels=kept_labels(None, spec.labels))

        def add(tx: Transaction) -> str:
            add_payload(tx, labelled, id)
            return id

        return answer({"ID": await writes(request).update_retrying(add)}, status=201)

    async def update(self, request: web.Request) -> web.Response:
        """POST /secrets/{id}/update."""
        index = object_version(request, self.kind.kind)
        spec = await body(request, self.spec)

        def relabel(tx: Transaction) -> None:
            request.app[ACCESS].store.check_version(old := self._named(tx, request), index)
            tx.update(_relabelled(tx, old, spec))

        await writes(request).update_retrying(relabel)
        return web.Response()

    async def delete(self, request: web.Request) -> web.Response:
        """DELETE /secrets/{id}; refused while a service uses it."""

        def delete(tx: Transaction) -> None:
            payload = self._named(tx, request)
            check_unused(tx, payload)
            tx.delete(self.kind, payload.id)

        await writes(request).update_retrying(delete)
        return web.Response(status=204)

    @documented(
        Query("keep", "Services, with commas, that are not updated"),
        Query("catch_up", "With unchanged content, update the services that use an older version", bool),
        body=ConfigSpec,  # the fields that both kinds have
        returns=Json,
    )
    async def add_version(self, request: web.Request) -> web.Response:
        """Replace the content of a secret or config, and update its services.

        The body has `Data`, and optionally `Labels` and `Templating`. The response has `ID`, `Version` and
        the updated `Services`. The newest version has the label `shoal.version`, older ones also
        `shoal.version.of`.
        """
        access = request.app[ACCESS]
        spec = await body(request, self.spec)
        id = new_id(access.rng)

        def write(tx: Transaction) -> Outcome:
            old = self._named(tx, request)
            check_payload(replace(spec, name=old.spec.name))
            now, keep = access.clock.now(), request.query.get("keep", "").split(",")
            made = replaced(tx, old, spec, id, now, keep)
            if made.id == old.id and request.query.get("catch_up") == "true":
                return caught_up(tx, self._named(tx, request), now, keep)
            return made

        outcome = await writes(request).update_retrying(write)
        return answer(_outcome_json(outcome))


class Contents(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """These secrets and configs, found by name, get new content. The services in `keep` do not roll to it."""

    secrets: list[SecretSpec] = []
    configs: list[ConfigSpec] = []
    keep: list[str] = []


@documented(body=Contents, returns=list[Json])
async def add_versions(request: web.Request) -> web.Response:
    """Replace the content of several secrets and configs, with one update of each service.

    All are written or none; 413 means that they do not fit in one write. The response has `ID`, `Version` and
    `Services` for each, secrets first.
    """
    access = request.app[ACCESS]
    given = await body(request, Contents)
    specs: list[SecretSpec | ConfigSpec] = [*given.secrets, *given.configs]
    if len({(type(spec), spec.name.lower()) for spec in specs}) < len(specs):
        raise InvalidArgument("a secret or config is given twice")

    def changes(tx: Transaction) -> Iterator[tuple[Secret | Config, SecretSpec | ConfigSpec, str]]:
        for spec in specs:
            check_payload(spec)
            old = find(tx, Secret, spec.name) if isinstance(spec, SecretSpec) else find(tx, Config, spec.name)
            yield old, spec, new_id(access.rng)

    try:
        outcomes = await writes(request).update_retrying(
            lambda tx: replaced_together(tx, changes(tx), access.clock.now(), set(given.keep))
        )
    except ChangeTooLarge as error:
        return answer({"message": str(error)}, status=413)  # a deployment then sends them one by one
    return answer([_outcome_json(each) for each in outcomes])


def _outcome_json(outcome: Outcome) -> Json:
    return {"ID": outcome.id, "Version": outcome.number, "Services": list(outcome.services)}


SECRETS = Payloads(Secret, SecretSpec, secret_json)
CONFIGS = Payloads(Config, ConfigSpec, config_json)
