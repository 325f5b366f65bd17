"""`shoal deploy` learns the volumes that images declare, and warns of those that it does not keep."""

from collections.abc import Iterator, Sequence

from cluster.extensions.storage.data import gets_guard, is_guarded
from cluster.values.cluster_images import is_cluster_image
from cluster.volumes.image_volumes import inner_volume_warning, mount_above
from shoal.client.answers import LocalImageJson, SpecJson
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services, list_tasks
from shoal.client.stacks.namespace import Namespace
from shoal.compose.sections.services import Service
from shoal.compose.stack import Stack
from shoal.deploy.kept_volumes import marked, paths
from shoal.deploy.registries import Registries
from shoal.stack.images import NEVER


class ImageVolumes:
    """This class learns the volumes of a stack's images from registries, the manager and tasks."""

    def __init__(self, engine: Engine, namespace: Namespace, registries: Registries) -> None:
        self._engine, self._namespace, self._registries = engine, namespace, registries
        self._on_manager: dict[str, list[str] | None] = {}
        self._in_registry: dict[str, list[str] | None] = {}

    def declared(self, service: Service) -> list[str] | None:
        """Return the paths of the volumes of a service's image; None if they can't be learned."""
        return self._declared(service.image, never=service.resolve == NEVER)

    def _declared(self, image: str, *, never: bool) -> list[str] | None:
        if image not in self._in_registry:
            self._in_registry[image] = self._registries.volumes(image, never=never)
        listed = self._in_registry[image]
        return self._of_image(image) if listed is None else listed

    def in_tasks(self) -> dict[str, set[str]]:
        """Return the paths of the running tasks' anonymous volumes, by service."""
        names = {
            each["ID"]: each["Spec"]["Name"] for each in list_services(self._engine, self._namespace.filter)
        }
        seen: dict[str, set[str]] = {}
        for task in list_tasks(self._engine, self._namespace.filter) if names else ():
            status = task["Status"].get("ContainerStatus") or {}
            if task["DesiredState"] == "running" and task["ServiceID"] in names:
                seen.setdefault(names[task["ServiceID"]], set()).update(status.get("AnonymousVolumes", ()))
        return seen

    def warnings(self, specs: Sequence[SpecJson], *, safe: bool = False) -> list[str]:
        """Return a sentence for each path of these services that starts empty in each task."""
        seen, warnings = self.in_tasks(), []
        for spec in specs:
            container = spec["TaskTemplate"]["ContainerSpec"]
            mounts, in_tasks = container.get("Mounts") or (), paths(seen.get(spec["Name"], ()))
            image = container["Image"]
            known = self._declared(image, never=True) if is_cluster_image(image) else self._of_image(image)
            by_node = gets_guard(spec.get("Labels"), safe=safe)  # that names the image's volumes
            declared = paths(() if by_node else known or ()) | in_tasks
            warnings += [
                (
                    f"service {spec['Name']} will lose the data that is now in {path}, because this "
                    "deployment mounts a new named volume there. Save the data first with `shoal cp`"
                )
                for path in sorted(in_tasks & marked(mounts))
            ]
            warnings += [
                (
                    f"service {spec['Name']} loses the data in {path} whenever a task is replaced, because "
                    "only its image declares that volume. List the path under `volumes` to keep the data, "
                    "or under `tmpfs` if it is temporary. First save the current data with `shoal cp`"
                )
                for path in sorted(declared - paths(each["Target"] for each in mounts))
            ]
        return warnings

    def inner(self, stack: Stack) -> Iterator[str]:
        """Yield a warning for each volume of an image that takes the data of an unguarded service's mount."""
        for service in stack.services:
            spec, mounts = service.spec, service.spec.task_template.mounts
            if not is_guarded(spec.labels) and any(each.source and not each.read_only for each in mounts):
                for path in sorted(paths(self.declared(service) or ()) - paths(m.target for m in mounts)):
                    if outer := mount_above(mounts, path):
                        yield ". ".join(inner_volume_warning(spec.name, path, outer))

    def _of_image(self, image: str) -> list[str] | None:
        if image not in self._on_manager:
            try:
                answer: LocalImageJson = self._engine.get(f"/images/{image}/json")
                self._on_manager[image] = list((answer.get("Config") or {}).get("Volumes") or ())
            except EngineError:  # this node lacks the image, or the user may not see a node's images
                self._on_manager[image] = None
        return self._on_manager[image]
