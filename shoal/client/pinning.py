"""Images are pinned to the registry's current digest, so that all nodes run the same image."""

from cluster.api.spec_json import spec_json
from cluster.errors import ErrorCode, InvalidArgument
from cluster.spec import ContainerSpec, Placement, Platform, TaskSpec
from cluster.values.reference import Reference
from shoal.client.answers import SpecJson
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine, Json
from shoal.client.typed import changed, typed

LOG_IN = "if the image is private, log in to its registry with `docker login`, and deploy again"
SEND_LOGIN = "a login is sent only when you deploy, create or update with --with-registry-auth"


def whole_name(image: str) -> str:
    """Add the default tag (`nginx:latest`); an invalid name stays as it is, for the managers to refuse."""
    try:
        return Reference.parse(image).familiar
    except InvalidArgument:
        return image


def pinned(
    engine: Engine,
    task: TaskSpec,
    auth: str = "",
    advice: str = SEND_LOGIN,
    *,
    managers_pin: bool = False,
) -> TaskSpec:
    """Return the task spec with its image pinned to the current digest, and with the image's platforms.

    `auth` is an X-Registry-Auth header. Where the registry can't tell, the image stays as it is, with a
    remark. `advice` says how to send a login.
    """
    try:
        return with_manifest(task, manifest_of(engine, task.image, auth))
    except EngineError as error:
        warn_unpinned(engine, task.image, error, "" if auth else advice, managers_pin=managers_pin)
        return task


def manifest_of(engine: Engine, image: str, auth: str) -> Json:
    """Return the digest and the platforms that an image has in its registry. Raises EngineError."""
    headers = {"X-Registry-Auth": auth} if auth else {}
    manifest: Json = engine.request("GET", f"/distribution/{image}/json", headers=headers)
    return manifest


def is_denied(error: EngineError) -> bool:
    """Return whether a registry wants a login, or another one."""
    return error.status == 401 or error.error_code == ErrorCode.REGISTRY_DENIED


def warn_unpinned(
    engine: Engine, image: str, error: EngineError, advice: str, *, managers_pin: bool = False
) -> None:
    """Warn that an image's registry can't tell its digest; `advice` follows if a login may help."""
    # For a stack, the managers know its digest and its logins, and report the outcome.
    outcome = "the managers will try to pin it" if managers_pin else "nodes may run different versions of it"
    engine.on_warning(f"warning: image {image} could not be pinned to a digest, so {outcome}: {error}")
    if advice and is_denied(error):
        engine.on_warning(advice)


def with_manifest(task: TaskSpec, manifest: Json) -> TaskSpec:
    """Return the task spec with the digest and the platforms of its image's manifest."""
    container, image = task.container_spec or ContainerSpec(), task.image
    if "@" not in image:
        container = changed(container, image=f"{image}@{manifest['Descriptor']['digest']}")
    platforms = [
        _platform(each) for each in manifest.get("Platforms") or () if "unknown" not in each.values()
    ]
    placement = task.placement
    if platforms:
        placement = changed(placement or Placement(), platforms=list(dict.fromkeys(platforms)))
    return changed(task, container_spec=container, placement=placement)


def _platform(platform: Json) -> Platform:
    """As docker asks for it: nodes name ARM with its version, images don't."""
    architecture = str(platform.get("architecture", ""))
    return Platform(
        architecture="" if architecture.lower() == "arm" else architecture, os=str(platform.get("os", ""))
    )


def pin(engine: Engine, spec: SpecJson, auth: str = "", advice: str = SEND_LOGIN) -> bool:
    """Pin the image of a stack's service in the API's JSON. Return whether it is now pinned."""
    if "@" in spec["TaskTemplate"]["ContainerSpec"]["Image"]:
        return True
    before = typed(spec["TaskTemplate"], TaskSpec)
    after = pinned(engine, before, auth, advice, managers_pin=True)
    if after == before:
        return False
    spec["TaskTemplate"] = spec_json(after)
    return True


def pin_in_place(engine: Engine, template: Json, auth: str) -> None:
    """Pin the image of a caller's TaskTemplate, and leave its other fields for the managers to judge."""
    bare = TaskSpec(container_spec=ContainerSpec(image=whole_name(template["ContainerSpec"]["Image"])))
    task = spec_json(pinned(engine, bare, auth, advice="a login is sent only with registry_auth=True"))
    template["ContainerSpec"]["Image"] = task["ContainerSpec"]["Image"]
    if task.get("Placement"):
        template["Placement"] = (template.get("Placement") or {}) | task["Placement"]
