"""Which changes are a user's to make."""

from msgspec.structs import replace

from cluster.errors import Forbidden, NotFound
from cluster.http_routes import ACME, http_route, is_acme_secret
from cluster.objects import (
    Cluster,
    Config,
    FollowingVolume,
    KeyEpochs,
    Network,
    Node,
    Secret,
    Service,
    StoreObject,
)
from cluster.rights import Caller, Rights
from manager.rights.node_power import node_power, same_power
from manager.rights.quotas import check_quota
from manager.rights.visible import may_see, stack_of
from manager.store import Transaction, View
from manager.store.tables import name_of, references


def check_changes(tx: Transaction, caller: Caller, begin: int = 0) -> None:
    """Raise Forbidden, or NotFound for what the caller does not see, unless he may write all of this.

    `begin`: how many of the transaction's objects were checked before.
    """
    if not caller.may(Rights.ADMIN):
        _check_rights(tx, caller, begin)
    # Quotas bind admins, too. They come last, as a refusal tells what a stack uses.
    for old, new in tx.written(begin):
        check_quota(tx, old, new, caller, begin)


def _check_rights(tx: Transaction, caller: Caller, begin: int) -> None:
    for old, new in tx.written(begin):
        if isinstance(old, Cluster) and isinstance(new, Cluster):
            _check_cluster(old, new, caller)
        elif isinstance(old, Node):
            caller.require(Rights.OPERATOR)
            if isinstance(new, Node) and (new.role, new.spec.role) != (old.role, old.spec.role):
                caller.require(Rights.ADMIN)
        elif isinstance(new or old, FollowingVolume):
            caller.require(Rights.OPERATOR)
        else:
            caller.require(Rights.DEPLOYER)
            _check_own(old, new, caller)
            if isinstance(new, Service):
                _check_service(tx, old if isinstance(old, Service) else None, new, caller)
            elif isinstance(new, Secret) and old is None:
                _check_secret_name(new, caller)


def _check_cluster(old: Cluster, new: Cluster, caller: Caller) -> None:
    """Its settings are the administrators'; what is noted there along with other changes is not."""

    def settings(cluster: Cluster) -> Cluster:
        return replace(cluster, version=0, key_epochs=KeyEpochs(), removed_nodes=())

    if settings(old) != settings(new):
        caller.require(Rights.ADMIN)


def _check_own(old: StoreObject | None, new: StoreObject | None, caller: Caller) -> None:
    """Both before and after, the object is of a stack of his."""
    if not caller.stacks:
        return
    if old is not None and not may_see(old, caller.stacks):
        raise NotFound(f"{old.kind} {name_of(old) or old.id} not found")
    for obj in (old, new):
        if obj is not None and stack_of(obj) not in caller.stacks:
            raise Forbidden(
                f"{caller.name} may not change {obj.kind} {name_of(obj)}: it belongs to no stack of "
                f"{', '.join(caller.stacks)}"
            )


def _check_secret_name(secret: Secret, caller: Caller) -> None:
    """The leader puts a host name's certificate and key into the secret of that name, whoever owns it."""
    if caller.stacks and is_acme_secret(secret.spec.name):
        raise Forbidden(
            f"{caller.name} may not use the name {secret.spec.name}: secrets named {ACME}.HOST hold the "
            "certificates that the cluster gets. Choose another name"
        )


def _check_service(tx: Transaction, old: Service | None, new: Service, caller: Caller) -> None:
    asked = node_power(tx, new.spec)
    if asked and (old is None or not same_power(old.spec, new.spec)):
        raise Forbidden(
            f"{caller.name} may not give service {new.spec.name} {' and '.join(asked)}: that takes the role "
            f"{Rights.ADMIN.word}"
        )
    if caller.stacks:
        _check_names(tx, new, caller)
        _check_references(tx, new, caller)


def _check_references(view: View, service: Service, caller: Caller) -> None:
    route = http_route(service.spec)
    certificates = {route.tls} - {"", ACME} if route is not None else set()
    for reference in references(service.spec.task_template, service.spec.networks or ()) | certificates:
        found: StoreObject | None = None
        for kind in (Network, Secret, Config):
            found = found or view.get(kind, reference) or view.by_name(kind, reference)
        if found is not None and not may_see(found, caller.stacks):
            raise NotFound(f"{found.kind} {name_of(found)} not found")


def _check_names(view: View, service: Service, caller: Caller) -> None:
    """Other stacks' services can't be played by one of the same name, nor their volumes be mounted: names
    begin with the stack's, as `docker stack deploy` makes them."""
    container = service.spec.task_template.container_spec
    volumes = [
        mount.source
        for mount in (container.mounts if container else None) or ()
        if mount.type in ("volume", "cluster")
    ]
    stacks = {stack_of(each) for each in view.all(Service)} | set(caller.stacks)
    for name in (service.spec.name, *filter(None, volumes)):
        fitting = [stack for stack in stacks if stack and name.startswith(f"{stack}_")]
        if max(fitting, key=len, default="") not in caller.stacks or "{{" in name:
            raise Forbidden(
                f"{caller.name} may not use the name {name}: services and volumes of a stack begin with its "
                "name, as in STACK_NAME"
            )
