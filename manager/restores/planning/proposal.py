"""The proposal of a restore: its steps, its warnings and its obstacles, before anything is changed."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.objects import Service
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.volumes.backup import VolumeSource
from manager.backup.manifest import Manifest
from manager.backup.rehearsal import Definitions
from manager.store import View


@dataclass(frozen=True)
class Saved:
    """The manifests and saved states of the backups that a restore reads.

    Both mappings are keyed by backup id, with the chosen backup first.
    """

    manifests: Mapping[str, Manifest]
    states: Mapping[str, View]
    """The managers' state in each backup.

    A damaged state, or one that the question does not need, is absent.
    """
    by_id: Collection[str] = ()
    """The ids of the nodes that the restore refers to by id instead of by hostname."""


@dataclass
class Proposal:
    """A planned restore, with the lines and warnings that the user is shown before it starts.

    `obstacles` are reasons to refuse the restore. It can start only if there are none.
    """

    restore: Restore
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    obstacles: list[ShoalError] = field(default_factory=list)
    contested: set[str] = field(default_factory=set)
    """The services whose placement is not checked, as an obstacle already reports a second writer."""
    definitions: Definitions | None = None
    """The saved services and objects that a stack's restore deploys; None if only data is restored."""
    settings: dict[str, dict[str, str]] = field(default_factory=dict)
    """By service, the saved credentials that the data may depend on and that no step updates.

    They are passed on as `Rehearsal.settings`, to be compared with the present values.
    """
    renamed: list[Manifest] = field(default_factory=list)
    """For a restore with `--into`, the manifests with the target's names, which replace the stored ones."""
    dump_sizes: dict[str, int] = field(default_factory=dict)
    """The size of each dump in bytes, by the name of the first volume that it fills."""
    replaces_run: str = ""
    """The run id of a failed restore that this restore replaces, or ""."""

    def services(self, present: View) -> list[Service]:
        """Return all services as they will be after the restore."""
        services = {each.spec.name: each for each in present.all(Service)}
        for spec in (each.spec for each in self.definitions.wanted.services) if self.definitions else ():
            service = services.get(spec.name) or Service(id=spec.name, spec=spec)
            services[spec.name] = replace(service, spec=spec)
        return list(services.values())

    @contextmanager
    def gathering(self) -> Iterator[None]:
        """Catch a refusal that the `with` block raises, add it to `obstacles`, and continue."""
        try:
            yield
        except (Conflict, InvalidArgument, NotFound) as error:
            self.obstacles.append(error)

    def check(self) -> None:
        """Raise one ShoalError that names all obstacles, if there are any."""
        if not self.obstacles:
            return
        flags = tuple(dict.fromkeys(flag for each in self.obstacles for flag in each.overrides))
        texts = [text for each in self.obstacles for text in each.obstacles or [(str(each), "")]]
        refusal = self.obstacles[0].listing(texts)
        refusal.overrides = flags  # a choice of nodes is one obstacle with several flags
        raise refusal


def with_users(plan: Restore, present: Sequence[VolumeSource]) -> Restore:
    """Return the plan, extended to stop every service that now mounts a volume that is to be restored.

    The services are added to that volume's step, even if they belong to other stacks. `present` are the
    volumes that exist now.
    """

    def holding(step: RestoreStep) -> RestoreStep:
        users = {name for each in present if each.name == step.name for name in each.services}
        return replace(step, services=tuple(sorted(users.union(step.services))))

    return replace(plan, steps=tuple(holding(s) if s.kind is StepKind.VOLUME else s for s in plan.steps))
