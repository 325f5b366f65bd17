"""A service without a digest runs whatever its tag means on the node when a task starts.

After `docker build -t` or `docker load`, the spec is unchanged, so only the node knows of the new image.
"""

from collections.abc import Sequence

from shoal.cli.typed_command import shoal_line
from shoal.client.answers import ListedContainerJson, ServiceJson
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.client.stacks.state import name_of
from shoal.compose.sections.services import Service

_SERVICE_NAME = "com.docker.swarm.service.name"


def moved_tag_warnings(
    engine: Engine, services: Sequence[Service], deployed: Sequence[ServiceJson]
) -> list[str]:
    """Warn of each service whose tag no longer names the image that it runs on the connected node."""
    images = {
        name_of(each): each["Spec"]["TaskTemplate"].get("ContainerSpec", {}).get("Image", "")
        for each in deployed
    }
    tags = {
        each.spec.name: each.image
        for each in services
        if "sha256:" not in each.image and images.get(each.spec.name) in (each.image, f"{each.image}:latest")
    }
    if not tags:
        return []
    try:
        containers: list[ListedContainerJson] = engine.get(
            "/containers/json", filters={"label": [_SERVICE_NAME]}
        )
    except EngineError:  # the user may not see a node's containers
        return []
    # As in Docker, the list shows the image's id in place of a name that now means another image.
    outdated = {each["Labels"][_SERVICE_NAME] for each in containers if each["Image"] == each["ImageID"]}
    return [
        f"the tag {tags[name]} on this node no longer names the image that service {name} runs. The service "
        "switches to the tag's current image when its task is next replaced. To replace the task now, run "
        f"`{shoal_line('service', 'update', '--force', name)}`"
        for name in sorted(outdated & tags.keys())
    ]
