"""Before a task runs a tag that the node has, the tag's registry is asked whether it has moved."""

import asyncio
import logging
from collections.abc import Collection
from contextlib import suppress

from cluster.errors import ShoalError
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.values.reference import DEFAULT_DOMAIN, Reference
from worker.images.background import SharedWork
from worker.images.distribution.auth import RegistryAuth
from worker.images.distribution.credential_helpers import CredentialHelpers
from worker.images.errors import AccessDenied, ManifestUnknown, RegistryError, RegistryUnauthorized
from worker.images.model import Image
from worker.images.query import created_at, creation_time
from worker.images.transfer.pull import Puller

_log = logging.getLogger("shoal.images")
_TIMEOUT_SECONDS = 3.0
_SLOW = 500 * MILLISECOND
_PAUSE = 30 * SECOND
"""A registry that was slow to fail is not asked for this long. One that fails at once delays nobody."""


def digests_in(image: Image, reference: Reference) -> set[str]:
    """Return the digests with which an image was pulled from a reference's repository, or pushed there."""
    names = (reference.name, reference.other_spelling.name)
    return {each.digest for each in map(Reference.parse, image.repo_digests) if each.name in names}


def follows_registry(image: Image, reference: Reference) -> bool:
    """Return whether the registry is asked about the name by which an image was found.

    Ids and digests never move. A name without a registry is Docker Hub's only if the image has been there:
    `app` of an image that was built or loaded means that image, whoever has the name at Docker Hub.
    """
    if reference.digest or not {reference.familiar, reference.other_spelling.familiar} & {*image.repo_tags}:
        return False
    return reference.domain != DEFAULT_DOMAIN or bool(digests_in(image, reference))


class TagChecks:
    """This class asks registries about tags: briefly, and once for all callers who wait at the same time."""

    def __init__(self, puller: Puller, helpers: CredentialHelpers, clock: Clock) -> None:
        self._puller = puller
        self._helpers = helpers
        self._clock = clock
        self._checks = SharedWork()
        self._paused: dict[str, int] = {}
        self._created: dict[Reference, tuple[str, int]] = {}
        """This holds a tag's last digest, and when that image was made."""

    async def newer(
        self,
        image: Image,
        reference: Reference,
        auth: RegistryAuth | None,
        *,
        node_login: bool,
        fallbacks: tuple[RegistryAuth, ...] = (),
    ) -> str:
        """Return the digest that replaces the node's image of a tag; empty if the image stays, as it does
        when the registry gives no answer."""
        if not follows_registry(image, reference):
            return ""
        if reference.domain in self._paused and self._clock.monotonic() < self._paused[reference.domain]:
            warn_unchecked(reference, "the registry did not answer a moment ago")
            return ""

        async def check() -> str:
            *earlier, last = auth, *fallbacks
            try:
                for each in earlier:
                    with suppress(RegistryUnauthorized, AccessDenied, ManifestUnknown):
                        return await self._briefly(image, reference, each)
                return await self._helpers.attempt(
                    reference,
                    last,
                    lambda login: self._briefly(image, reference, login),
                    node_login=node_login,
                )
            except ManifestUnknown:
                return ""
            except ShoalError as error:
                warn_unchecked(reference, str(error))
                return ""

        return await self._checks.do((image.id, reference, auth, fallbacks, node_login), lambda _: check())

    async def _briefly(self, image: Image, reference: Reference, auth: RegistryAuth | None) -> str:
        begun = self._clock.monotonic()
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                return await self._ask(image, reference, auth, digests_in(image, reference))
        except TimeoutError:
            self._paused[reference.domain] = self._clock.monotonic() + _PAUSE
            raise RegistryError(f"{reference.domain}: no answer in {_TIMEOUT_SECONDS:g} s") from None
        except RegistryError:
            if self._clock.monotonic() - begun > _SLOW:
                self._paused[reference.domain] = self._clock.monotonic() + _PAUSE
            raise

    async def _ask(
        self, image: Image, reference: Reference, auth: RegistryAuth | None, known: Collection[str]
    ) -> str:
        digest = await self._puller.digest(reference, auth)
        if digest in known:
            return ""
        if known:
            return digest
        # The image was built or loaded here and never pushed: an older one does not replace it.
        if self._created.get(reference, ("", 0))[0] != digest:
            resolved = await self._puller.find(reference.with_digest(digest), auth, None)
            _, document = await self._puller.config(resolved, None)
            self._created[reference] = (digest, creation_time(document.created))
        if self._created[reference][1] < created_at(image):
            warn_unchecked(reference, "it was never pushed, and the registry's image is older")
            return ""
        return digest


def warn_unchecked(reference: Reference, why: str) -> None:
    """Log why a task gets the node's image of a tag, although the registry may have another."""
    _log.warning("a task runs the node's image of its tag", extra={"image": reference.familiar, "why": why})
