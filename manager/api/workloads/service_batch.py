"""POST /shoal/services/batch creates, updates and removes many services, in few Raft entries.

Each write is the change that its single request makes, with the same checks and the same audit record.
"""

from functools import partial

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.api.operations import OPERATIONS
from cluster.api.request import api_version, body
from cluster.api.request_body import converted
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.ids import new_id
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import stored_service
from cluster.values.stack_label import STACK
from manager.admission.lookup import find_service
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.pacing import pace
from manager.api.reads import confirm
from manager.api.versions import understood
from manager.api.workloads.services import checked_credential, created, remove, settled_logins, updated
from manager.deployments.images.logins import has_logins
from manager.raft.errors import NotLeader
from manager.store import Transaction

MAX_WRITES = 1000


class Write(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """A write has `Spec` to create a service, `ID`, `Version` and `Spec` to update one, or `ID` and `Remove`.

    `RegistryAuth` is what a single request has in X-Registry-Auth.
    """

    id: str = msgspec.field(default="", name="ID")
    version: int | None = None
    spec: Json | None = None
    remove: bool = False
    registry_auth: str = ""


class Batch(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A batch has writes of services, which are made in this order."""

    writes: list[Write] = []


class WriteOutcome(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """`Result` is created, updated, unchanged or removed; refused or failed, with the `Status` and `Message`
    of a single request; or skipped. A write that has failed may have been made."""

    result: str
    id: str = msgspec.field(default="", name="ID")
    warnings: list[str] = []
    status: int = 0
    message: str = ""


@documented(body=Batch, returns=list[WriteOutcome])
async def write_services(request: web.Request) -> web.Response:
    """Create, update and remove up to 1,000 services, each as a single request would.

    The response has an outcome for each write. Those after a refusal are skipped; those before it stay.
    """
    access = request.app[ACCESS]
    wanted = (await body(request, Batch)).writes
    _check(wanted)
    logins = await _logins(request, wanted)
    changes = [
        partial(_write, request, each, login, new_id(access.rng))
        for each, login in zip(wanted, logins, strict=True)
    ]
    outcomes: list[WriteOutcome] = []
    confirmed = False
    while len(outcomes) < len(changes):
        try:
            outcomes += await writes(request).update_first(changes[len(outcomes) :], access.clock)
        except NotLeader:
            if not outcomes:
                raise  # the whole request goes to the next leader
            break
        except Unavailable as error:
            if not outcomes:
                raise
            outcomes.append(WriteOutcome(result="failed", status=error.status, message=str(error)))
            break
        except ShoalError as error:
            if outcomes or confirmed:
                outcomes.append(WriteOutcome(result="refused", status=error.status, message=str(error)))
                break
            await confirm(request)  # a refusal says how the state is, and this manager may lead no more
            confirmed = True
    return answer(outcomes + [WriteOutcome(result="skipped")] * (len(changes) - len(outcomes)))


def _check(wanted: list[Write]) -> None:
    """Raise InvalidArgument unless each write is of one of the three kinds, and of a service of its own."""
    if len(wanted) > MAX_WRITES:
        raise InvalidArgument(f"a batch takes {MAX_WRITES} writes at most, not {len(wanted)}")
    seen: set[str] = set()
    for number, each in enumerate(wanted, 1):
        has = (each.spec is not None, bool(each.id), each.version is not None, each.remove)
        if has not in ((True, False, False, False), (True, True, True, False), (False, True, False, True)):
            raise InvalidArgument(f"write {number} needs Spec; or ID, Version and Spec; or ID and Remove")
        if each.id and each.id in seen:
            raise InvalidArgument(f"write {number}: service {each.id} is in the batch twice")
        seen.add(each.id)


async def _logins(request: web.Request, wanted: list[Write]) -> list[tuple[str, list[str]]]:
    """Return what `settled_logins` does. Where no login is involved, the specs are not read twice."""
    view = request.app[ACCESS].store.view()
    labels = [each.spec.get("Labels") for each in wanted if each.spec]
    stacks = {str(each[STACK]) for each in labels if isinstance(each, dict) and STACK in each}
    if not any(each.registry_auth for each in wanted) and not any(
        has_logins(view, stack) for stack in stacks
    ):
        return [("", []) for _ in wanted]
    parsed = []
    async for write in pace(request).each(wanted):
        try:
            spec = converted(write.spec or {}, ServiceSpec)
        except InvalidArgument:  # the write is refused when its turn comes
            spec = ServiceSpec()
        parsed.append((write.id, spec, checked_credential(write.registry_auth)))
    return await settled_logins(request, parsed)


def _write(
    request: web.Request, write: Write, login: tuple[str, list[str]], unused_id: str, tx: Transaction
) -> WriteOutcome:
    # Only by the whole id: under a name, a write could reach a service that the batch has written before.
    old = tx.get(Service, write.id) if write.id else None
    if old is None and (write.id or write.spec is None):
        raise NotFound(f"service {write.id} not found")
    if write.spec is None:
        assert old is not None
        remove(tx, old, request.app[ACCESS].clock.now())
        return WriteOutcome(result="removed", id=write.id)
    version = api_version(request)
    ignored = OPERATIONS["POST /services/create"].check({}, write.spec, version)  # shoald's, for single ones
    spec = understood(converted(write.spec, ServiceSpec), version)
    auth, told = login
    if old is None:
        warnings = created(request, tx, spec, unused_id, auth)
        return WriteOutcome(result="created", id=unused_id, warnings=warnings + told + ignored)
    warnings = updated(request, tx, spec, old, write.version or 0, auth)
    same = stored_service(find_service(tx, old.id).spec) == stored_service(old.spec)
    return WriteOutcome(
        result="unchanged" if same else "updated", id=old.id, warnings=warnings + told + ignored
    )
