"""The audit log has a record of each change that users notice, written in the same transaction."""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, takewhile
from operator import eq

import msgspec
from msgspec.structs import asdict, replace

from cluster.extensions.registry import OPTIONS
from cluster.ids import new_id
from cluster.objects import (
    AuditRecord,
    Cluster,
    ClusterImage,
    Config,
    DataClaim,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    StoreObject,
    Task,
    User,
    Variables,
    Volume,
    quota_of,
)
from cluster.objects.ingress import Edge, Ingress
from cluster.quotas.measures import quota_text
from cluster.rbac import SHOAL, Caller
from cluster.seams import Random
from cluster.spec.differences import Difference, differences
from cluster.spec.stored_form import with_defaults
from cluster.values.stack_label import STACK
from manager.audit.backups import backup_changes
from manager.audit.previous_specs import (
    SMALL,
    content,
    fitting,
    let_contents_go,
    let_specifications_go,
    specification,
)
from manager.audit.stacks import as_audited, maintenance_change
from manager.audit.volumes import audited
from manager.store import Transaction
from manager.store.entry import MAX_CHANGES
from manager.store.tables import name_of, stack_of

KEPT = 10_000
"""Older records go: they are in the file or syslog that a node's `audit-log` names."""
MAX_DIFFERENCES = 20
_MAX_TEXT = 120
_MAX_TOLD = 4 << 10
"""A record's differences may have so many bytes together."""
_MAX_NAMES = 1000
_SAME = 20
"""Of two long values that begin alike, so many characters are shown before they differ."""
_CONFIDENTIAL = frozenset(
    {
        "Env",
        "Args",
        "Command",
        "Test",
        "Options",
        "DriverOpts",
        "Data",
        "SigningCAKey",
        "SigningCACert",
        "URL",
        *(label for label, option in OPTIONS.items() if option.sensitive),
    }
)
"""What may hold a password. Only that it changed is told."""
_NOBODY = User(name="", role="")
_ITSELF = replace(SHOAL, name="shoal")

_OPEN_OF_INGRESS = {
    *("enabled", "http_port", "https_port", "constraints", "acme_directory", "acme_email"),
    *("acme_profile", "acme_dns_server", "acme_dns_domains", "acme_dns_wait", "domain", "shared_ports"),
    *Edge.__struct_fields__,
}


def record_changes(tx: Transaction, caller: Caller, rng: Random, since: int = 0) -> None:
    """Add a record of each change that a user would notice, from the transaction's object `since` on."""
    begin = tx.touched
    for old, new in list(tx.written(since)):
        _record(tx, new_id(rng), caller, *as_audited(tx, old, new))
        if isinstance(stack := new or old, Stack) and (detail := maintenance_change(old, new)):
            _record_maintenance(tx, caller, rng, stack.id, detail)
    _let_old_go(tx, MAX_CHANGES - tx.touched)
    _let_large_go(tx, begin, MAX_CHANGES - tx.touched)


def record_own(
    tx: Transaction, old: StoreObject, new: StoreObject | None, by: Caller = _ITSELF, because: str = ""
) -> None:
    """Add a record of a change that Shoal makes by itself. `by`: the part that does, if users know it."""
    begin = tx.touched
    _record(tx, f"{old.id}.{old.version}", by, old, new, because)
    _let_old_go(tx, 2)  # few: the same write may have more to change
    _let_large_go(tx, begin, 4)


def record_build(tx: Transaction, caller: Caller, rng: Random, stack: str, services: Sequence[str]) -> None:
    """Add a record that a build for a stack's services begins."""
    tx.create(
        AuditRecord(
            id=new_id(rng),
            user=caller.name,
            address=caller.address,
            action="build",
            object_kind="image",
            name=f"{stack}_{services[0]}",
            differences=tuple(_first([f"also for {stack}_{each}" for each in services[1:]])),
            stack=stack,
        )
    )
    _let_old_go(tx, 2)


def record_removal(
    tx: Transaction, caller: Caller, rng: Random, stack: str, kind: str, name: str, detail: str
) -> None:
    """Add a record that a stack is removed, or a volume with it."""
    tx.create(
        AuditRecord(
            id=new_id(rng),
            user=caller.name,
            address=caller.address,
            action="remove",
            object_kind=kind,
            name=name,
            differences=(detail,),
            stack=stack,
        )
    )
    _let_old_go(tx, 2)


def _record_maintenance(tx: Transaction, caller: Caller, rng: Random, stack: str, detail: str) -> None:
    """Add a record that a stack's maintenance was switched."""
    tx.create(
        AuditRecord(
            id=new_id(rng),
            user=caller.name,
            address=caller.address,
            action="update",
            object_kind="stack",
            name=stack,
            differences=(detail,),
            stack=stack,
        )
    )


def is_maintenance(record: AuditRecord) -> bool:
    """Return whether a record says that a stack's maintenance was switched."""
    return (record.action, record.object_kind) == ("update", "stack")


def _let_old_go(tx: Transaction, limit: int) -> None:
    if (surplus := min(tx.count(AuditRecord) - KEPT, limit)) > 0:
        for id in tx.oldest_ids(AuditRecord, surplus):
            tx.delete(AuditRecord, id)


def _let_large_go(tx: Transaction, begin: int, limit: int) -> None:
    if any(isinstance(new, AuditRecord) and len(new.before) > SMALL for _, new in tx.written(begin)):
        let_specifications_go(tx, limit)


def _record(
    tx: Transaction,
    id: str,
    caller: Caller,
    old: StoreObject | None,
    new: StoreObject | None,
    because: str = "",
) -> None:
    obj = new or old
    if obj is None:
        return
    differences = tuple(describe_change(old, new))
    if old is not None and new is not None and not differences:
        return
    if isinstance(old, ReplicatedVolume) and old.removed and new is None:
        return  # its removal was recorded when a user asked for it
    record = AuditRecord(
        id=id,
        user=caller.name,
        address=caller.address,
        action=_action(old, new),
        object_kind=Volume.kind if isinstance(obj, ReplicatedVolume | DataClaim) else obj.kind,
        object_id=obj.id,
        name=_name(obj),
        differences=(*_first(differences), *([because] if because else [])),
        stack=stack_of(old or obj),
        before=fitting(tx, specification(old)),
        content=content(old, new),
    )
    tx.create(record)
    if record.content:
        let_contents_go(tx)


def _first(differences: Sequence[str]) -> list[str]:
    """Return as many as a record keeps, and say how many more there are."""
    sizes = accumulate(len(each.encode()) for each in differences[:MAX_DIFFERENCES])
    count = sum(size <= _MAX_TOLD for size in sizes)
    rest = len(differences) - count
    return [*differences[:count], *([f"and {rest} more"] if rest else [])]


def _action(old: StoreObject | None, new: StoreObject | None) -> str:
    if isinstance(old, ReplicatedVolume) and isinstance(new, ReplicatedVolume) and new.removed > old.removed:
        return "remove"
    if old is None and isinstance(new, Task) and new.one_off is not None:
        return "run"
    return "create" if old is None else "remove" if new is None else "update"


def _name(obj: StoreObject) -> str:
    if isinstance(obj, Task) and obj.one_off is not None:
        return obj.name
    if isinstance(obj, DataClaim):
        return obj.source
    if isinstance(obj, Node):
        return obj.description.hostname
    return obj.id if isinstance(obj, ReplicatedVolume | ClusterImage | Variables) else name_of(obj)


def describe_change(old: StoreObject | None, new: StoreObject | None) -> Iterator[str]:
    """Describe the differences between two specs, without anything confidential."""
    if isinstance(new, Service) and old is None:
        yield f"Image: {_cut(new.spec.task_template.image, _MAX_NAMES)}"
    elif isinstance(new, Task) and old is None and new.one_off and (container := new.spec.container_spec):
        arguments = (*(container.command or ()), *(container.args or ()))
        program = program_in(arguments[0]) if arguments else ""
        more = arguments[1:] and not program.endswith("…")
        yield f"Command: {_cut(program)}{' …' if more else ''}" if arguments else "the image's command"
    elif isinstance(old, Service) and isinstance(new, Service):
        yield from _sentences(with_defaults(old.spec), with_defaults(new.spec))
        if old.registry_auth != new.registry_auth:
            yield "registry login changed" if new.registry_auth else "registry logins removed"
        if (old.stopped, old.started_version) != (new.stopped, new.started_version):
            yield "stopped" if new.stopped else "started"
        if new.rollout and new.rollout.promoted not in ("", old.rollout and old.rollout.promoted):
            yield f"canary promoted to {new.rollout.promoted}"
    elif isinstance(old, Cluster) and isinstance(new, Cluster):
        yield from _of_cluster(old, new)
    elif isinstance(old, ReplicatedVolume) and isinstance(new, ReplicatedVolume):
        yield from audited(old, new)
    elif isinstance(new, DataClaim) and new.abandoned != (
        old.abandoned if isinstance(old, DataClaim) else ()
    ):
        yield f"its data on {(old if isinstance(old, DataClaim) else new).hostname} was given up"
    elif (
        isinstance(old, DataClaim)
        and isinstance(new, DataClaim)
        and old.used
        and new.node_id
        and not new.used
    ):
        yield f"what {new.hostname} has now was chosen as its data"
    elif isinstance(new or old, Variables):
        before, after = (each.values if isinstance(each, Variables) else {} for each in (old, new))
        yield from (f"{name} was set" for name in after if after[name] != before.get(name))
        yield from (f"{name} was removed" for name in before if name not in after)
    elif isinstance(old, Node | Network | Secret | Config | Volume) and type(old) is type(new):
        yield from _sentences(old.spec, new.spec)


def _of_cluster(old: Cluster, new: Cluster) -> Iterator[str]:
    yield from _sentences(old.spec, new.spec)
    if old.default_address_pool != new.default_address_pool or old.subnet_size != new.subnet_size:
        yield f"DefaultAddrPool: {', '.join(new.default_address_pool)} in networks of /{new.subnet_size}"
    if old.format != new.format:
        yield f"the upgrade was finalized: format {new.format}"
    before, after = old.root_ca.join_tokens, new.root_ca.join_tokens
    for name, changed in (
        ("the worker token", before.worker != after.worker),
        ("the manager token", before.manager != after.manager),
        ("the unlock key", old.unlock_key != new.unlock_key),
        (
            "the root CA",
            (old.root_ca.digest, old.root_ca.rotation) != (new.root_ca.digest, new.root_ca.rotation),
        ),
    ):
        if changed:
            yield f"{name} changed"
    yield from _of_ingress(old.ingress, new.ingress)
    channels = [{each.name: (each.type, each.url) for each in cluster.channels} for cluster in (old, new)]
    for name in sorted({name for name, _ in channels[0].items() ^ channels[1].items()}):
        yield f"notification channel {name} {'set' if name in channels[1] else 'removed'}"
    paused = {each.name for each in old.channels if each.paused}
    yield from (
        f"notification channel {e.name} resumed" for e in new.channels if e.name in paused and not e.paused
    )
    yield from _of_floating(old, new)
    yield from backup_changes(old.backups, new.backups)
    if old.ancestry.rival and old.ancestry.generation < new.ancestry.generation:
        yield f"the cluster's data now takes precedence over backup {old.ancestry.rival.backup}"
    if (old.restore is None) != (new.restore is None) and (restore := new.restore or old.restore):
        happened = "began" if new.restore else "ended"
        yield f"{restore.title} {happened}"
    elif old.restore and new.restore and new.restore.aborts and not old.restore.aborts:
        yield f"{new.restore.title} began"
    for stack in sorted({quota.stack for quota in {*old.quotas} ^ {*new.quotas}}):
        had, has = quota_of(old.quotas, stack), quota_of(new.quotas, stack)
        yield f"quota of {stack}: {quota_text(had)} → {quota_text(has)}"
    users = {user.name: user for user in old.users}, {user.name: user for user in new.users}
    for name in sorted(users[0].keys() | users[1].keys()):
        yield from _of_user(users[0].get(name, _NOBODY), users[1].get(name, _NOBODY))


def _of_ingress(old: Ingress, new: Ingress) -> Iterator[str]:
    """Only the settings named here are told with their values: others may be secret."""
    before, after = ({**asdict(each), **asdict(each.edge)} for each in (old, new))
    for name in after:
        if name != "edge" and before[name] != after[name]:
            values = f": {before[name]!r} → {after[name]!r}" if name in _OPEN_OF_INGRESS else " changed"
            yield f"ingress {name.replace('_', '-')}{values}"


def _of_floating(old: Cluster, new: Cluster) -> Iterator[str]:
    """The command is left out, as it may hold a token."""
    had, has = ({each.address: each for each in cluster.floating_addresses} for cluster in (old, new))
    for address in sorted(had.keys() - has.keys()):
        yield f"floating address {address} removed"
    for address, each in has.items():
        if had.get(address) != each:
            how = ", with a command" if each.command else ""
            yield f"floating address {address} {'changed' if address in had else 'added'}{how}"


def _of_user(old: User, new: User) -> Iterator[str]:
    name = old.name or new.name
    if (old.role, old.stacks, old.allow, old.patterns) != (new.role, new.stacks, new.allow, new.patterns):
        yield f"user {name}: {_rights(old)} → {_rights(new)}"
    elif old.token != new.token:
        yield f"user {name}: a new token"


def _rights(user: User) -> str:
    stacks = ", ".join(f"the pattern {each}" if each in user.patterns else each for each in user.stacks)
    role = f"{user.role} of {stacks}" if stacks else user.role or "none"
    return f"{role} with {', '.join(user.allow)}" if user.allow else role


def _sentences(old: object, new: object) -> Iterator[str]:
    """Tell fields first, then Shoal's own labels, then the others: many labels hide nothing that acts."""
    labels: list[tuple[bool, str]] = []
    for difference in differences(old, new):
        if difference.path.rpartition(".")[2] == "Labels":
            labels += _of_labels(difference)
        else:
            yield _sentence(difference)
    yield from (sentence for _, sentence in sorted(labels))


def _of_labels(difference: Difference) -> Iterator[tuple[bool, str]]:
    """Yield a sentence for each label that differs, after whether the label means nothing to Shoal."""
    old, new = (each if isinstance(each, dict) else {} for each in (difference.old, difference.new))
    for key in old.keys() | new.keys():
        before, after = old.get(key), new.get(key)
        if before != after:
            name = f"{difference.path}.{_cut(key)}"
            sentence = f"{name} changed" if key in _CONFIDENTIAL else f"{name}: {_values(before, after)}"
            yield not (key.startswith("shoal.") or key == STACK), sentence


def _values(old: str | None, new: str | None) -> str:
    """Tell both values of a label, long ones from where they differ."""
    same = sum(takewhile(bool, map(eq, old or "", new or "")))
    if old and new and same > _MAX_TEXT - _SAME:
        old, new = f"…{old[same - _SAME :]}", f"…{new[same - _SAME :]}"
    return f"{_text(old)} → {_text(new)}"


def _sentence(change: Difference) -> str:
    leaf = change.path.rpartition(".")[2]
    if leaf not in _CONFIDENTIAL and (old := _text(change.old)) != (new := _text(change.new)):
        return f"{change.path}: {old} → {new}"
    if leaf != "Env":
        return f"{change.path} changed"
    names = {str(each).partition("=")[0] for each in set(_lines(change.old)) ^ set(_lines(change.new))}
    return f"{change.path} changed: {_cut(', '.join(sorted(names)), _MAX_NAMES)}"


def _lines(value: object) -> list[object]:
    return value if isinstance(value, list) else []


def _text(value: object) -> str:
    """Short, on one line, with nothing confidential inside."""
    plain = _without_secrets(msgspec.to_builtins(_with_own_defaults(value)))
    text = plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()
    return _cut(" ".join(text.split()) or '""')


def _with_own_defaults(value: object) -> object:
    """Replace what equals a default by that very object: msgspec omits defaults by identity, so that a
    decoded spec would read differently from an equal one that was built."""
    if isinstance(value, list):
        return [_with_own_defaults(each) for each in value]
    if not isinstance(value, msgspec.Struct):
        return value
    held = ((field, getattr(value, field.name)) for field in msgspec.structs.fields(value))
    return replace(
        value, **{f.name: f.default if each == f.default else _with_own_defaults(each) for f, each in held}
    )


def program_in(word: str) -> str:
    """Return a command's first word without the arguments or the variable's value that it may hold."""
    program, *rest = re.split(r"[\s=]", word.strip(), maxsplit=1)
    return f"{program} …" if rest else program


def _cut(text: str, limit: int = _MAX_TEXT) -> str:
    return text if len(text) <= limit else text[:limit] + "…"


def _without_secrets(value: object) -> object:
    if isinstance(value, Mapping):
        return {
            key: "…" if key in _CONFIDENTIAL else _without_secrets(each)
            for key, each in value.items()
            if each not in (None, "", 0, False)
        }
    return [_without_secrets(each) for each in value] if isinstance(value, list) else value
