"""New content for a secret or config becomes its next version.

The data of a secret never changes; what changes is which secret bears the name. The newest version has the
plain name, so that every client finds it there; the one before becomes `NAME.1`, `NAME.2` and so on and
keeps its id, so that tasks and specifications that refer to it stay as they are. Labels tell which is which.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from hashlib import sha256

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.extensions.http import ACME, http_routes, is_acme_secret, named_secrets
from cluster.objects import Config, Secret, Service, Volume
from cluster.pki.http_certificates import certificate_of, covers, time_fault
from cluster.quotas.stored import VERSION_OF
from cluster.rbac import DIRECTORY
from cluster.spec import ConfigSpec, ContainerSpec, Labels, SecretSpec, ServiceSpec
from cluster.spec.payload import payload_bytes
from cluster.values.htpasswd import users_of
from manager.admission.services import Origin, admit
from manager.allocator.stand_ins import former_certificates
from manager.rbac.visible import loses
from manager.store import Transaction, View
from manager.store.service_keys import previous_key, secret_key
from manager.store.tables import stack_of

NUMBER = "shoal.version"
OF = VERSION_OF
_OURS = (NUMBER, OF)
MAX_NAME = 64
_Moves = dict[str, dict[str, str]]
"""Services, by id, get a new version's id in place of each old one's."""


@dataclass(frozen=True)
class Outcome:
    """An update's outcome has the newest version, and the names of the services that roll to it."""

    id: str
    number: int
    services: tuple[str, ...] = ()


def number(payload: Secret | Config) -> int:
    """Return the version number of a secret or config, from 1."""
    text = (payload.spec.labels or {}).get(NUMBER, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 1


def superseded(payload: Secret | Config) -> bool:
    """Return whether a secret or config is an old version, kept only while something refers to it."""
    return OF in (payload.spec.labels or {})


def kept_labels(old: Labels | None, new: Labels | None) -> Labels:
    """Return the new labels with the version labels of the old ones (None for a new object). A client's own
    version labels are dropped: copied ones would have a secret deleted as an old version. A certificate keeps
    its authority unless another is given: that label keeps its key from other teams."""
    issuer = {key: value for key, value in (old or {}).items() if key == DIRECTORY}
    theirs = {key: value for key, value in (new or {}).items() if key not in _OURS}
    mine = {key: value for key, value in (old or {}).items() if key in _OURS}
    return {**issuer, **theirs, **mine}


def replaced(
    tx: Transaction,
    old: Secret | Config,
    given: SecretSpec | ConfigSpec,
    new_id: str,
    now: int,
    keep: Collection[str] = (),
) -> Outcome:
    """Give the name of `old` to a new object with the given data, and let the services that use it roll.

    The services that `keep` names stay with the version that they have.

    Labels and templating that are not given stay as they are. The same content again changes at most the
    labels. Raises InvalidArgument for an old version, Conflict when the old one's new name is taken.
    """
    return replaced_together(tx, [(old, given, new_id)], now, keep)[0]


def replaced_together(
    tx: Transaction,
    changes: Iterable[tuple[Secret | Config, SecretSpec | ConfigSpec, str]],
    now: int,
    keep: Collection[str] = (),
) -> list[Outcome]:
    """Do what `replaced` does for each old object, given spec and new id, with one update of each service.

    A second update would make the previous spec one that never ran, and free the content of the one that did.
    """
    moves: _Moves = {}
    outcomes = [_succeed(tx, old, given, new_id, now, keep, moves) for old, given, new_id in changes]
    _roll(tx, moves, now)
    return outcomes


def _succeed(
    tx: Transaction,
    old: Secret | Config,
    given: SecretSpec | ConfigSpec,
    new_id: str,
    now: int,
    keep: Collection[str],
    moves: _Moves,
) -> Outcome:
    """Write the next version, and add the services that are to roll to `moves`."""
    spec, before = old.spec, number(old)
    name: str = old.spec.name
    if superseded(old):
        newest = (spec.labels or {})[OF]
        raise InvalidArgument(f"{old.kind} {name} is an old version: update {newest}")
    labels = kept_labels(spec.labels, spec.labels if given.labels is None else given.labels)
    templating = given.templating or spec.templating
    if has_content(old, given):
        if labels != (spec.labels or {}):
            tx.update(replace(old, spec=replace(spec, labels=labels)))
        return Outcome(old.id, before)
    check_next_certificate(tx, old, given, now)
    labels[NUMBER] = str(before + 1)
    new = _newer(old, new_id, data=given.data, labels=labels, templating=templating)
    versions = _versions(tx, old)
    users = _users(tx, versions, new, keep)
    if referenced(tx, old):
        _retire(tx, old, _old_name(old, before), before)
    else:
        tx.delete(type(old), old.id)
    tx.create(new)
    return Outcome(new_id, before + 1, _move(moves, users, versions, new_id))


def has_content(old: Secret | Config, given: SecretSpec | ConfigSpec) -> bool:
    """Return whether a secret or config has the given content already."""
    return given.data == old.spec.data and (given.templating or old.spec.templating) == old.spec.templating


def earlier_with(view: View, newest: Secret | Config, given: SecretSpec | ConfigSpec) -> str:
    """Return the id of an old version that is as `given` asks, or ""."""

    def fits(version: Secret | Config) -> bool:
        labels = (newest.spec.labels if given.labels is None else given.labels) or {}
        same = kept_labels(version.spec.labels, labels) == version.spec.labels
        return same and has_content(version, given) and version.spec.templating == newest.spec.templating

    versions = _versions(view, newest).values()
    return next((each.id for each in versions if superseded(each) and fits(each)), "")


def succeed(
    tx: Transaction, old: Secret | Config, given: SecretSpec | ConfigSpec, new_id: str, now: int
) -> None:
    """Do what `replaced` does, but leave all services with the version that they have."""
    _succeed(tx, old, given, new_id, now, (), {})


def reinstate(tx: Transaction, kind: type[Secret] | type[Config], id: str) -> None:
    """Give an old version its name back, as the next version. Services stay. Raises NotFound or Conflict."""
    version: Secret | Config | None = tx.get(kind, id)
    if version is None:
        raise NotFound(f"the earlier content of the {kind.kind} is gone")
    labels = dict(version.spec.labels or {})
    name = labels.pop(OF, version.spec.name)
    newest: Secret | Config | None = tx.by_name(kind, name)
    if newest is not None and newest.id != id:
        _retire(tx, newest, _old_name(newest, number(newest)), number(newest))
        labels[NUMBER] = str(number(newest) + 1)
    tx.update(replace(version, spec=replace(version.spec, name=name, labels=labels)))


def behind(
    view: View, newest: Iterable[Secret | Config], keep: Collection[str]
) -> list[tuple[Service, ServiceSpec]]:
    """Return the services that use older versions of these, each with its spec for the newest ones."""
    moves: _Moves = {}
    for payload in newest:
        older = {id: each for id, each in _versions(view, payload).items() if id != payload.id}
        _move(moves, _users(view, older, payload, keep), older, payload.id)
    services = ((view.get(Service, id), newer) for id, newer in moves.items())
    return [(service, _pointed(service.spec, newer)) for service, newer in services if service is not None]


def caught_up(tx: Transaction, newest: Secret | Config, now: int, keep: Collection[str] = ()) -> Outcome:
    """Let the services that use an older version of a secret or config roll to the newest one."""
    older = {id: each for id, each in _versions(tx, newest).items() if id != newest.id}
    moves: _Moves = {}
    names = _move(moves, _users(tx, older, newest, keep), older, newest.id)
    _roll(tx, moves, now)
    return Outcome(newest.id, number(newest), names)


def outdated_warnings(view: View, spec: ServiceSpec) -> list[str]:
    """Return a warning for each old version that a spec refers to, which it does by the plain name."""
    payloads = (view.get(Secret, id) or view.get(Config, id) for id in used_by(spec))
    return sorted(
        f"service {spec.name} gets {each.kind} {each.spec.name}, which its spec goes on calling {name}. "
        f"{name} itself keeps its newest content"
        for each in payloads
        if each is not None and (name := (each.spec.labels or {}).get(OF))
    )


def route_warnings(view: View, service: Service) -> list[str]:
    """Return a warning for each secret of a service's routes that got new content in the service's time."""
    return [
        newest_content_note(name)
        for name in sorted(named_secrets(service.spec))
        if (secret := view.by_name(Secret, name))
        and number(secret) > 1
        and secret.created_version > service.created_version
    ]


def newest_content_note(name: str) -> str:
    """Return the sentence that a rollback leaves a route's certificate or passwords as they are."""
    return (
        f"HTTP routes go on with the newest content of secret {name}, since they find it by name. "
        f"To go back, give it the earlier content: shoal secret update {name} FILE"
    )


def _versions(view: View, newest: Secret | Config) -> dict[str, Secret | Config]:
    older = view.old_versions(type(newest), newest.spec.name)
    return {each.id: each for each in (newest, *older)}


def _users(
    view: View, versions: Mapping[str, Secret | Config], new: Secret | Config, keep: Collection[str]
) -> list[Service]:
    """Return the services that roll from one of these versions to the new one."""
    users = {service.id: service for id in sorted(versions) for service in view.services_using(id)}
    return [
        service
        for service in users.values()
        if service.spec.name not in keep
        and versions.keys() & used_by(service.spec)
        and not any(loses(view, stack_of(service), each, new) for each in versions.values())
    ]


def _move(moves: _Moves, users: list[Service], old: Collection[str], new: str) -> tuple[str, ...]:
    """Note that the services go from the old versions to the new one, and return their names."""
    for service in users:
        moves.setdefault(service.id, {}).update(dict.fromkeys(old, new))
    return tuple(sorted(service.spec.name for service in users))


def _roll(tx: Transaction, moves: _Moves, now: int) -> None:
    for id, newer in moves.items():
        service = tx.get(Service, id)
        assert service is not None
        tx.update(admit(tx, _pointed(service.spec, newer), service, now, origin=Origin.ROTATION).service)


def _newer(old: Secret | Config, id: str, **changes: object) -> Secret | Config:
    if isinstance(old, Secret):
        return Secret(id=id, spec=replace(old.spec, **changes))
    return Config(id=id, spec=replace(old.spec, **changes))


def _old_name(old: Secret | Config, version: int) -> str:
    """Nobody can choose a shorter name for the secret of a certificate by ACME, so it gets a digest."""
    name = f"{old.spec.name}.{version}"
    if len(name) > MAX_NAME and isinstance(old, Secret) and is_acme_secret(old.spec.name):
        return f"{ACME}.{sha256(old.spec.name.encode()).hexdigest()[:32]}.{version}"
    return name


def _retire(tx: Transaction, old: Secret | Config, name: str, version: int) -> None:
    if len(name) > MAX_NAME:
        raise InvalidArgument(
            f"{old.kind} {old.spec.name}: its old version would be called {name}, which is longer than "
            f"{MAX_NAME} characters: choose a shorter name"
        )
    if tx.by_name(type(old), name) is not None:
        raise Conflict(
            f"{old.kind} {name} exists: that name is needed for the old version of {old.spec.name}"
        )
    labels = {**(old.spec.labels or {}), NUMBER: str(version), OF: old.spec.name}
    tx.update(replace(old, spec=replace(old.spec, name=name, labels=labels)))


def _pointed(spec: ServiceSpec, newer: Mapping[str, str]) -> ServiceSpec:
    container = spec.task_template.container_spec or ContainerSpec()
    secrets, configs = container.secrets, container.configs
    if secrets is not None:
        secrets = [replace(each, secret_id=newer.get(each.secret_id, each.secret_id)) for each in secrets]
    if configs is not None:
        configs = [replace(each, config_id=newer.get(each.config_id, each.config_id)) for each in configs]
    container = replace(container, secrets=secrets, configs=configs)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def volumes_with(view: View, payload: Secret | Config) -> list[Volume]:
    """Return the cluster volumes whose driver is given this secret."""
    if not isinstance(payload, Secret):
        return []
    return [
        volume
        for volume in view.all(Volume)
        if any(each.secret in (payload.id, payload.spec.name) for each in volume.spec.cluster.secrets or ())
    ]


def referenced(view: View, payload: Secret | Config) -> bool:
    """Return whether a task, volume, release, or a service's present or previous spec refers to it."""
    if any(view.each_service_using(payload.id)) or view.is_held(payload.id) or volumes_with(view, payload):
        return True
    if any(not task.status.state.terminal for task in view.tasks_using(payload.id)):
        return True
    return any(view.services_with(previous_key(payload.id)))


def used_by(spec: ServiceSpec) -> set[str]:
    """Return the ids of the secrets and configs that a spec refers to."""
    container = spec.task_template.container_spec
    if container is None:
        return set()
    secrets = {reference.secret_id for reference in container.secrets or ()}
    return secrets | {reference.config_id for reference in container.configs or ()}


def check_next_certificate(
    view: View, old: Secret | Config, given: SecretSpec | ConfigSpec, now: int
) -> None:
    """Raise InvalidArgument if a route names the secret and no node could use its new content."""
    if not isinstance(old, Secret) or given.data == old.spec.data:
        return
    specs = (spec for each in view.services_with(secret_key(old.spec.name)) for spec in each.served_specs)
    routes, name = [route for spec in specs for route in http_routes(spec)], old.spec.name.lower()
    what = ""
    try:
        if served := [each for each in routes if each.tls != ACME and each.tls.lower() == name]:
            what = "certificate for HTTPS"
            certificate = certificate_of(payload_bytes(given.data))
            if others := [host for each in served for host in each.hosts if not covers(certificate, host)]:
                raise InvalidArgument(
                    f"it is not for {others[0]}: take that name from its service first, or, to change both "
                    "at once, give the new certificate a secret of another name"
                )
            if (why := time_fault(certificate, now)) and _is_valid(old, now):
                raise InvalidArgument(why)
        if any(each.password.lower() == name for each in routes):
            what = "passwords for HTTP"
            users_of(payload_bytes(given.data))
    except InvalidArgument as error:
        raise InvalidArgument(
            f"secret {old.spec.name} has a service's {what}, and the new content can't "
            f"take its place: {error}"
        ) from error


def _is_valid(secret: Secret, now: int) -> bool:
    try:
        return not time_fault(certificate_of(payload_bytes(secret.spec.data)), now)
    except InvalidArgument:
        return False


def check_unused(view: View, payload: Secret | Config) -> None:
    """Raise InvalidArgument if a service or volume keeps a secret or config from being removed."""
    if volumes := volumes_with(view, payload):
        raise InvalidArgument(
            f"{payload.kind} '{payload.spec.name}' is in use by volume {volumes[0].spec.name}"
        )
    if services := [*view.services_using(payload.id), *_by_route(view, payload)]:
        names = ", ".join(service.spec.name for service in services)
        plural = "s" if len(services) > 1 else ""
        raise InvalidArgument(
            f"{payload.kind} '{payload.spec.name}' is in use by the following service{plural}: {names}"
        )


def _by_route(view: View, payload: Secret | Config) -> list[Service]:
    """Return the services that have the secret for a route's certificate or passwords."""
    if not isinstance(payload, Secret):
        return []
    return [
        service
        for service in view.services_with(secret_key(payload.spec.name))
        if any(
            name.lower() == payload.spec.name.lower()
            for spec in service.served_specs
            for route in http_routes(spec)
            for name in (*route.secrets, route.password)
        )
        or any(each.id == payload.id for each in former_certificates(view, service).values())
    ]
