"""A rollback to an earlier state is a proposal, the same that a user could make by hand.

Services come back as they were. What they need besides is made again only where it is gone: networks that
still exist stay as they are, and a config that has other content by now is put beside the newer one, as an
old version of it (`manager.versions`). Whoever rolls back, a team's service gets nothing that has gone to
others under the same name.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.extensions.depends_on import depends_on, whole_name
from cluster.extensions.http import named_secrets
from cluster.extensions.keep_images import LABEL as KEEP_IMAGES
from cluster.objects import ClusterImage, Config, Network, Node, Secret, Service, StoreObject
from cluster.objects.cluster_image import images_of
from cluster.seams import Random
from cluster.spec import ConfigReference, NetworkAttachmentConfig, SecretReference, SecretSpec, ServiceSpec
from cluster.spec.network import NetworkSpec
from cluster.spec.settings import ConfigSpec
from cluster.validation.specs import mode_word
from cluster.values.cluster_images import short
from cluster.values.stack_label import STACK
from manager.images.problems import why_lost
from manager.planning import Proposal, propose
from manager.planning.proposal import Applied
from manager.rbac.visible import loses
from manager.store import Transaction, View
from manager.store.tables import name_of, stack_of
from manager.versions.payloads import NUMBER, OF, newest_content_note, number, superseded

T = TypeVar("T", Service, Network, Config)
Covers = Callable[[StoreObject], bool]


class Subject(NamedTuple):
    """A subject is an object to roll back, named by kind and name; a node by its id."""

    kind: str
    name: str


class RollbackPlan(NamedTuple):
    """A rollback's plan has what is to be written, and a sentence for each thing that can't be restored."""

    proposal: Proposal
    nodes: tuple[Node, ...]
    lost: tuple[str, ...]


class Gone(Exception):
    """A service needs an object that can't be restored."""


def subjects(now: View, then: View, covers: Covers) -> list[Subject]:
    """Return the objects to roll back, in an order that works. Newer networks and configs may stay."""
    services = sorted({_key(each) for view in (now, then) for each in view.all(Service) if covers(each)})
    gone = [name for name in services if then.by_name(Service, name) is None]
    return [
        *(Subject(Service.kind, name) for name in gone),
        *(Subject(Node.kind, node.id) for node in then.all(Node) if covers(node) and _node(now, node)),
        *(Subject(Network.kind, _key(each)) for each in _missing(now, then, Network) if covers(each)),
        *(
            Subject(Config.kind, _key(each))
            for each in _missing(now, then, Config)
            if covers(each) and not superseded(each)
        ),
        *(
            Subject(Service.kind, name)
            for name in _dependencies_first(then, services)
            if _spec(now, name) != _spec(then, name)
        ),
    ]


def _dependencies_first(view: View, names: Sequence[str]) -> list[str]:
    """Return the named services that the view has, each after those that it depends on.

    Written in this order, they form no cycle with dependencies that have been reversed since.
    """
    specs = {_key(each): each.spec for each in view.all(Service)}
    graph = {
        name: [whole_name(spec, each.name).lower() for each in depends_on(spec.labels)]
        for name, spec in sorted(specs.items())
    }
    wanted = specs.keys() & names
    try:
        return [name for name in TopologicalSorter(graph).static_order() if name in wanted]
    except CycleError:  # an earlier release stored such labels unchecked; admission names the cycle
        return sorted(wanted)


def rollback_plan(
    now: View, then: View, chosen: Collection[Subject], stacks: tuple[str, ...] = ()
) -> RollbackPlan:
    """Plan the rollback of these subjects; a user of `stacks` restores no other stack's config."""
    needs = _Needs(now, then, stacks)
    nodes: list[Node] = []
    remove: list[str] = []
    services: list[ServiceSpec] = []
    for kind, name in chosen:
        if kind == Node.kind:
            nodes += filter(None, [_node(now, then.get(Node, name))])
        elif kind == Network.kind:
            needs.network(then.by_name(Network, name))
        elif kind == Config.kind:
            needs.config(then.by_name(Config, name))
        else:
            present, was = now.by_name(Service, name), then.by_name(Service, name)
            try:
                spec = None if was is None else needs.met(was.spec, present)
            except Gone as gone:
                needs.lost.append(f"Service {was.spec.name if was else name} cannot be rolled back: {gone}.")
                continue
            if spec is not None:
                _check_images(now, spec, present)
            if present is not None and (spec is None or mode_word(spec) != mode_word(present.spec)):
                remove.append(present.id)
            if spec is not None:
                services.append(spec)
    proposal = Proposal(
        networks=list(needs.networks.values()),
        configs=list(needs.configs.values()),
        services=services,
        remove=remove,
    )
    return RollbackPlan(proposal, tuple(nodes), tuple(needs.lost))


def _check_images(now: View, spec: ServiceSpec, present: Service | None) -> None:
    """Raise FailedPrecondition for a deleted image: skipping its service would leave mixed versions."""
    had = images_of(present.spec.task_template) if present else set()
    for reference in sorted(images_of(spec.task_template) - had):
        if now.get(ClusterImage, reference) is None:
            raise FailedPrecondition(
                f"service {spec.name} cannot be rolled back: its image {short(reference)} was deleted, "
                f"because only a service's latest builds are kept ({KEEP_IMAGES} sets how many). Choose a "
                "later version, or rebuild the image with `shoal deploy`"
            )
        if reason := why_lost(now, reference):
            raise FailedPrecondition(
                f"service {spec.name} cannot be rolled back: {reason}. Choose a later version, or rebuild "
                "the image with `shoal deploy`"
            )


def route_notes(now: View, then: View, covers: Covers) -> list[str]:
    """Return a sentence for each certificate or password file that routes had other content of.

    A route finds its secret by name, so it follows the name's newest content.
    """
    names = {name for each in then.all(Service) if covers(each) for name in named_secrets(each.spec)}
    return [
        newest_content_note(name)
        for name in sorted(names)
        if (was := then.by_name(Secret, name))
        and (present := now.by_name(Secret, name))
        and was.id != present.id
    ]


def go(tx: Transaction, way: RollbackPlan, now: int, rng: Random) -> Applied:
    """Write a planned rollback through admission; `now` in ns."""
    applied = Applied()
    for node in way.nodes:
        old = tx.get(Node, node.id)
        assert old is not None
        tx.update(replace(old, spec=node.spec))
        applied.objects.append((Node.kind, node.display_name, _differing(old, node)))
    proposed = propose(tx, way.proposal, now, rng)
    return Applied(applied.objects + proposed.objects, proposed.services, proposed.warnings)


class _Needs:
    """The needs are the networks and configs that have to be created again for the services."""

    def __init__(self, now: View, then: View, stacks: tuple[str, ...]) -> None:
        self._stacks = stacks
        self._now = now
        self._then = then
        self.networks: dict[str, NetworkSpec] = {}
        self.configs: dict[str, ConfigSpec] = {}
        self.lost: list[str] = []

    def met(self, spec: ServiceSpec, present: Service | None) -> ServiceSpec:
        """Return the spec with references that are valid today. Raises Gone."""
        stack = (spec.labels or {}).get(STACK, "")
        for name in sorted(named_secrets(spec) - (named_secrets(present.spec) if present else set())):
            then, successor = self._then.by_name(Secret, name), self._now.by_name(Secret, name)
            if then and not successor:
                raise _removed(name)
            self._check_owner(stack, then, successor)
        template = spec.task_template
        container = template.container_spec
        if container is not None:
            secrets = [self._secret(each, stack) for each in container.secrets or ()]
            configs = [self._config(each, stack) for each in container.configs or ()]
            container = replace(container, secrets=secrets or None, configs=configs or None)
        networks = [self._attachment(each, stack) for each in template.networks or ()]
        forced = present.spec.task_template.force_update if present else template.force_update
        if present and (good := present.last_good) and good.spec.task_template == template:
            forced = template.force_update  # this aborts the trial, also that of a mere restart
        template = replace(template, container_spec=container, networks=networks or None, force_update=forced)
        return replace(spec, task_template=template)

    def _check_owner(self, stack: str, then: StoreObject | None, present: StoreObject | None) -> None:
        """Raise Gone if the object that has a name now is not for the stack's services."""
        if present is not None and loses(self._now, stack, then, present):
            raise Gone(f"{present.kind} {name_of(present)} no longer belongs to stack {stack}")

    def _attachment(self, attachment: NetworkAttachmentConfig, stack: str) -> NetworkAttachmentConfig:
        if self._now.get(Network, attachment.target) is not None:
            return attachment
        network = self._then.get(Network, attachment.target)
        if network is None:
            raise Gone(f"its network {attachment.target} is unknown")
        self._check_owner(stack, network, self._now.by_name(Network, network.spec.name))
        self.network(network)
        return replace(attachment, target=network.spec.name)

    def network(self, network: Network | None) -> None:
        """Plan to create the network, unless one has its name."""
        if network is not None and self._now.by_name(Network, network.spec.name) is None:
            self.networks[network.spec.name] = network.spec

    def _tell(self, message: str) -> None:
        if message not in self.lost:
            self.lost.append(message)

    def _keeps(self, present: Secret | Config, why: str) -> None:
        self._tell(f"Services will use the current content of {present.kind} {present.spec.name}: {why}.")

    def _outdated(self, kind: str, spec: SecretSpec | ConfigSpec) -> None:
        """Tell the user if services return to an older version, since the name stays with the newest."""
        if name := (spec.labels or {}).get(OF):
            self._tell(
                f"Rolled-back services will use {kind} {spec.name}. The name {name} still refers to the "
                "newest content, which new services will use."
            )

    def _secret(self, reference: SecretReference, stack: str) -> SecretReference:
        if (kept := self._now.get(Secret, reference.secret_id)) is not None:
            self._outdated(kept.kind, kept.spec)
            return reference
        then = self._then.get(Secret, reference.secret_id)
        name = then.spec.name if then else reference.secret_name
        present = self._now.by_name(Secret, name)
        if present is None:
            raise _removed(name)
        self._check_owner(stack, then, present)
        self._keeps(present, "its earlier content is no longer stored")
        return replace(reference, secret_id=present.id, secret_name=present.spec.name)

    def _config(self, reference: ConfigReference, stack: str) -> ConfigReference:
        if reference.runtime is not None:
            return reference
        if (kept := self._now.get(Config, reference.config_id)) is not None:
            self._outdated(kept.kind, kept.spec)
            return reference
        then = self._then.get(Config, reference.config_id)
        if then is not None:
            self._check_owner(stack, then, self._now.by_name(Config, then.spec.name))
        if self._stacks and then is not None and stack_of(then) not in self._stacks:
            if (present := self._now.by_name(Config, then.spec.name)) is None:
                raise Gone(f"config {then.spec.name} was removed, and does not belong to the service's stack")
            self._keeps(present, "restoring a shared config requires the deployer role for all stacks")
            return replace(reference, config_id=present.id, config_name=present.spec.name)
        name = self.config(then)
        if not name:
            raise Gone(f"the content of config {reference.config_name} is no longer stored")
        if name in self.configs:
            self._outdated(Config.kind, self.configs[name])
        return replace(reference, config_id="", config_name=name)

    def config(self, config: Config | None) -> str:
        """Find or plan a config with this one's content, and return its name; "" if the content is lost."""
        if config is None or not config.spec.data:
            return ""
        version, labels = str(number(config)), config.spec.labels or {}
        retired = replace(
            config.spec,
            name=f"{config.spec.name}.{version}",
            labels={**labels, NUMBER: version, OF: config.spec.name},
        )
        for spec in (config.spec, retired):
            present = self._now.by_name(Config, spec.name)
            if present is None:
                self.configs[spec.name] = spec
            if present is None or present.spec.data == spec.data:
                return spec.name
        return ""


def _removed(secret: str) -> Gone:
    return Gone(f"secret {secret} was removed, and its content is no longer stored. Create it again")


def _key(obj: StoreObject) -> str:
    return name_of(obj).lower()


def _missing(now: View, then: View, kind: type[T]) -> Iterator[T]:
    return (each for each in then.all(kind) if now.by_name(kind, name_of(each)) is None)


def _spec(view: View, name: str) -> ServiceSpec | None:
    """The service's specification, apart from how often its tasks were replaced without a change."""
    service = view.by_name(Service, name)
    if service is None:
        return None
    return replace(service.spec, task_template=replace(service.spec.task_template, force_update=0))


def _node(now: View, was: Node | None) -> Node | None:
    """The node with its labels and availability of then; None when it has them, or is gone."""
    node = None if was is None else now.get(Node, was.id)
    if was is None or node is None:
        return None
    spec = replace(node.spec, labels=was.spec.labels, availability=was.spec.availability)
    return None if spec == node.spec else replace(node, spec=spec)


def _differing(old: Node, new: Node) -> str:
    changes: Sequence[str] = [
        *([f"availability {new.spec.availability}"] * (old.spec.availability != new.spec.availability)),
        *(["the labels that it had"] * ((old.spec.labels or {}) != (new.spec.labels or {}))),
    ]
    return " and ".join(changes)
