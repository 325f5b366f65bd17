"""A plan names each base image that a new build has in another version."""

from collections.abc import Callable, Iterator, Mapping, Sequence

from cluster.values.cluster_images import pinned
from shoal.client.answers import ImageJson, ServiceJson


def base_changes(
    deployed: Sequence[ServiceJson], images: Mapping[str, str], listed: Callable[[], Sequence[ImageJson]]
) -> Iterator[str]:
    """Yield a note for each base that differs in a service's new image. `listed` returns cluster images."""
    specs = (each["Spec"] for each in deployed)
    old = {spec["Name"]: spec["TaskTemplate"].get("ContainerSpec", {}).get("Image", "") for spec in specs}
    pairs = {name: (pinned(old.get(name, "")), pinned(image)) for name, image in images.items()}
    changed = {name: pair for name, pair in pairs.items() if all(pair) and pair[0] != pair[1]}
    bases = {each["Reference"]: each.get("Bases", {}) for each in listed()} if changed else {}
    for service, (before, after) in changed.items():
        for name, new in bases.get(after, {}).items():
            if (was := bases.get(before, {}).get(name, new)) != new:
                yield f"service {service}: base image {name} changes from {_short(was)} to {_short(new)}"


def _short(image_id: str) -> str:
    return image_id.removeprefix("sha256:")[:12]
