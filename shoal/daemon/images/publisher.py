"""Makes an image of this node a cluster image, and answers for cluster images in place of a registry."""

from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

import msgspec

from cluster.objects.cluster_image import COPIES, BuildInputs
from cluster.protocol.images import Baseline, Publication, Search
from cluster.protocol.membership import Membership
from cluster.rbac import Caller, UserRole
from cluster.seams import MILLISECOND, Clock
from cluster.spec import Platform
from shoal.daemon.agent.node_port import NodePort
from shoal.daemon.images.reconciler import ImageReconciler
from shoal.daemon.manager.proxy import ManagerProxy, NoManagerHere
from worker.api.caller import ASKS
from worker.images.model import ResolvedDescriptor
from worker.images.oci import manifest
from worker.images.store import ImageStore

_FIRST_PAUSE, _MAX_PAUSE = 20 * MILLISECOND, 250 * MILLISECOND


class Publisher:
    """The publisher hands the images that were built on this manager to the cluster."""

    def __init__(
        self,
        images: ImageStore,
        reconciler: ImageReconciler,
        proxy: ManagerProxy,
        port: NodePort,
        membership: Callable[[], Membership | None],
        clock: Clock,
    ) -> None:
        self._images, self._reconciler, self._proxy, self._port = images, reconciler, proxy, port
        self._membership, self._clock = membership, clock
        images.copies.resolve = self.resolve

    async def publish(
        self,
        caller: Caller,
        stack: str,
        service: str,
        image_id: str,
        tell: Callable[[str], object] = lambda _: None,
        inputs: BuildInputs = BuildInputs(),  # noqa: B008 (frozen)
    ) -> str:
        """Return the image's pinned reference once two nodes hold it. Raises ShoalError, OSError.

        If other nodes exist and none takes it, `tell` hears of that, and the reference is returned.
        """
        caller.require(UserRole.DEPLOYER)
        caller.require_stack(stack, "publish images of the stack")
        asks = ASKS.set(caller)
        try:
            reference = await self._record(stack, service, image_id, inputs)
            pause = _FIRST_PAUSE
            while (image := await self._inspect(reference))["Pending"]:
                await self._clock.sleep(pause)
                pause = min(pause * 5 // 4, _MAX_PAUSE)
        finally:
            ASKS.reset(asks)
        if image["Copies"] < COPIES and not image.get("SingleNode"):
            tell(image["Problem"])
        return reference

    async def baseline(self, stack: str, services: list[str]) -> Baseline:
        """Return what a build of these services keeps of the stack's earlier builds."""
        search = msgspec.to_builtins(Search(stack, services, BuildInputs(), pulled=False))
        return msgspec.convert(await self._proxy.call("POST", "/shoal/images/baseline", search), Baseline)

    async def built_before(self, search: Search) -> dict[str, str]:
        """Return the references of the images that the cluster has of these inputs, by service."""
        built: dict[str, str] = await self._proxy.call(
            "POST", "/shoal/images/find", msgspec.to_builtins(search)
        )
        return built

    async def _record(self, stack: str, service: str, image_id: str, inputs: BuildInputs) -> str:
        if (membership := self._membership()) is None or not self._proxy.attached:
            raise NoManagerHere(self._proxy.refusal)
        image, copies = self._images.get(image_id), self._images.copies
        document, described = self._images.document(image.id), copies.manifest(image)
        # As docker asks for it: nodes name ARM with its version, images don't.
        platform = Platform(
            architecture="" if document.architecture == "arm" else document.architecture, os=document.os
        )
        with self._images.held(image):
            async with self._reconciler.turn:
                try:
                    reference = await copies.adopt(image.id, stack, service)
                    port, node_id = await self._port.opened(), membership.node_id
                    given = Publication(
                        stack,
                        service,
                        described.digest,
                        platform,
                        image.size,
                        described.size,
                        node_id,
                        port,
                        inputs,
                        image.config.volumes,
                    )
                    await self._proxy.call("POST", "/shoal/images/publish", msgspec.to_builtins(given))
                finally:
                    self._reconciler.wake.set()  # after a refusal, the next orders remove the copy
        return reference

    async def resolve(self, name: str) -> ResolvedDescriptor:
        """Describe a cluster image to the present caller, as a registry would. Raises ShoalError."""
        image = await self._inspect(name)
        digest, platform = image["Reference"].partition("@")[2], image["Platform"]
        return ResolvedDescriptor(
            name,
            manifest.Descriptor(manifest.OCI_MANIFEST, digest, image["ManifestSize"]),
            (manifest.Platform(platform["Architecture"] or "arm", platform["OS"]),),
            None if image.get("Volumes") is None else tuple(image["Volumes"]),
        )

    async def _inspect(self, reference: str) -> Any:
        return await self._proxy.call("GET", f"/shoal/images/inspect?{urlencode({'reference': reference})}")
