"""A deployment asks registries once for each image, so that it deploys the digests that its plan has."""

from copy import deepcopy

from cluster.values.cluster_images import is_cluster_image
from shoal.client.answers import SpecJson, TemplateJson
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine, EngineError
from shoal.client.pinning import pin

_ADVICE = "if the image is private, log in to its registry with `docker login`, and deploy again"


class Registries:
    """This pins images, and picks the user's logins that the nodes need. `ask`: registries may be asked."""

    def __init__(self, engine: Engine, credentials: Credentials, *, ask: bool) -> None:
        self._engine, self._credentials, self._ask = engine, credentials, ask
        self._logins: dict[str, str] = {}
        self._pinned: dict[str, TemplateJson | None] = {}

    def login(self, image: str) -> str:
        """Return X-Registry-Auth for an image; "" without a login, and for an image that anybody may pull."""
        if image not in self._logins:
            header = "" if is_cluster_image(image) else self._credentials.header(image)
            self._logins[image] = "" if header and self._ask and self._is_public(image) else header
        return self._logins[image]

    def _is_public(self, image: str) -> bool:
        try:
            self._engine.get(f"/distribution/{image}/json")
        except EngineError:
            return False
        return True

    def volumes(self, image: str, *, never: bool) -> list[str] | None:
        """Return the paths of an image's volumes; None if its registry does not tell, or is not asked."""
        if not is_cluster_image(image) and (never or not self._ask):
            return None
        headers = {"X-Registry-Auth": auth} if (auth := self.login(image)) else {}
        try:
            path = "/shoal/distribution/volumes"
            return list(self._engine.request("GET", path, query={"image": image}, headers=headers))
        except EngineError:
            return None

    def pin(self, engine: Engine, spec: SpecJson, auth: str = "", kept: str = "") -> bool:
        """Do what `shoal.client.pinning.pin` does, with the image's login and its first answer."""
        template = spec["TaskTemplate"]
        image = template["ContainerSpec"]["Image"]
        if image not in self._pinned:
            bare: SpecJson = {"TaskTemplate": {"ContainerSpec": {"Image": image}}}
            known = pin(engine, bare, auth or self.login(image), kept, _ADVICE)
            self._pinned[image] = bare["TaskTemplate"] if known else None
        if (pinned := self._pinned[image]) is None:
            return False
        template["ContainerSpec"]["Image"] = pinned["ContainerSpec"]["Image"]
        if platforms := (pinned.get("Placement") or {}).get("Platforms"):
            template["Placement"] = (template.get("Placement") or {}) | {"Platforms": deepcopy(platforms)}
        return True
