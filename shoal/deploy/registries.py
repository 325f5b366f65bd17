"""A deployment asks registries once for each image, so that it deploys the digests that its plan has."""

from contextlib import suppress

from cluster.api.spec_json import spec_json
from cluster.errors import ErrorCode, NotFound
from cluster.spec import ContainerSpec, TaskSpec
from cluster.values.cluster_images import is_cluster_image
from shoal.cli.output import activity
from shoal.client.answers import SpecJson, TemplateJson
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine, Json
from shoal.client.observing import list_tasks
from shoal.client.pinning import LOG_IN, is_denied, manifest_of, warn_unpinned, whole_name, with_manifest


class Registries:
    """This pins images, and picks the user's logins for the nodes. `ask`: registries may be asked."""

    def __init__(self, engine: Engine, credentials: Credentials, *, ask: bool) -> None:
        self._engine, self._credentials, self._ask = engine, credentials, ask
        self._logins: dict[str, str] = {}
        self._manifests: dict[tuple[str, str], Json | EngineError] = {}
        self._warned: set[str] = set()

    def login(self, image: str) -> str:
        """Return X-Registry-Auth for an image's registry; "" without a login. A public image gets it too,
        as registries limit anonymous pulls."""
        if (name := whole_name(image)) not in self._logins:
            self._logins[name] = "" if is_cluster_image(image) else self._credentials.header(image)
        return self._logins[name]

    def _manifest(self, image: str, auth: str) -> Json | EngineError:
        if (image, auth) not in self._manifests:
            try:
                with activity(f"asking the registry for the digest of {image}"):
                    self._manifests[image, auth] = manifest_of(self._engine, image, auth)
            except EngineError as error:
                self._manifests[image, auth] = error
        return self._manifests[image, auth]

    def _resolve(self, image: str, auth: str) -> Json | EngineError:
        """Return an image's manifest. A login that is refused is left out if the registry does without."""
        answer = self._manifest(image, auth)
        if auth and isinstance(answer, EngineError) and is_denied(answer):
            anonymous = self._manifest(image, "")
            if not isinstance(anonymous, EngineError) or anonymous.error_code == ErrorCode.MANIFEST_UNKNOWN:
                self._logins[whole_name(image)] = ""
                self._engine.on_warning(f"warning: image {image} is pulled without your login: {answer}")
                return anonymous
        return answer

    def volumes(self, image: str, *, never: bool) -> list[str] | None:
        """Return the paths of an image's volumes; None if its registry does not tell, or is not asked."""
        if not is_cluster_image(image) and (never or not self._ask):
            return None
        for auth in dict.fromkeys((self.login(image), "")):
            headers = {"X-Registry-Auth": auth} if auth else {}
            try:
                path = "/shoal/distribution/volumes"
                with activity(f"asking the registry for the volumes of {image}"):
                    return list(self._engine.request("GET", path, query={"image": image}, headers=headers))
            except EngineError as error:
                if not is_denied(error):
                    break
        return None

    def pin(self, spec: SpecJson, auth: str = "", kept: str = "") -> bool:
        """Do what `shoal.client.pinning.pin` does, with the image's login and its first answer.

        Raises NotFound for a new image that its registry does not have, nor a node as far as is known.
        """
        template = spec["TaskTemplate"]
        image = template["ContainerSpec"]["Image"]
        if "@" in image and (kept or is_cluster_image(image)):
            return True
        auth = auth or self.login(image)
        answer = self._resolve(image, auth)
        missing = isinstance(answer, EngineError) and answer.error_code == ErrorCode.MANIFEST_UNKNOWN
        if missing and not kept and not self._is_on_a_node(image):
            raise NotFound(
                f"image {image} does not exist in its registry ({answer}). Nothing was changed: correct the "
                "name, or push the image. If it was loaded on the nodes, write `pull_policy: never`"
            )
        if "@" in image:
            return True
        if isinstance(answer, EngineError):
            if image not in self._warned:
                self._warned.add(image)
                warn_unpinned(self._engine, image, answer, "" if auth else LOG_IN, managers_pin=True)
            return False
        bare = TaskSpec(container_spec=ContainerSpec(image=image))
        pinned: TemplateJson = spec_json(with_manifest(bare, answer))
        template["ContainerSpec"]["Image"] = pinned["ContainerSpec"]["Image"]
        if platforms := (pinned.get("Placement") or {}).get("Platforms"):
            template["Placement"] = (template.get("Placement") or {}) | {"Platforms": platforms}
        return True

    def _is_on_a_node(self, image: str) -> bool:
        """Return whether the manager has an image, or a task runs it. Other nodes don't list theirs."""
        with suppress(EngineError):  # it lacks the image, or the user may not see a node's images
            self._engine.get(f"/images/{image}/json")
            return True
        return any(
            task["Status"]["State"] == "running"
            and whole_name(task["Spec"].get("ContainerSpec", {}).get("Image", "")) == image
            for task in list_tasks(self._engine, {"desired-state": ["running"]})
        )
