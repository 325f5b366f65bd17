"""POST /shoal/stacks/{stack}/pulls notes the newest images of a stack's tags, for its next deployment."""

from collections.abc import Mapping
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.api.stacks.pulls import Pulled, WantedPulls
from cluster.errors import InvalidArgument
from cluster.objects.stacks.images import PulledImage
from cluster.rbac import UserRole
from cluster.spec.image_names import tag_name
from cluster.values.logins import unchained
from manager.admission.logins import MAX_LOGINS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import confirm
from manager.api.registries.asking import look_up
from manager.api.workloads.deployments import stack_in
from manager.deployments.images.digests import digests_in_use
from manager.deployments.images.in_force import stack_images
from manager.deployments.images.logins import pooled_logins
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction


@documented(body=WantedPulls, returns=list[Pulled])
async def pull(request: web.Request) -> web.Response:
    """Ask the registries what a stack's tags stand for now. Its next deployment takes these images."""
    stack, wanted = stack_in(request, UserRole.DEPLOYER), await body(request, WantedPulls)
    view = (await confirm(request)).view
    logins: dict[str, list[str]] = {}
    for image, offered in wanted.images.items():
        if "@" in image or not (name := tag_name(image)):
            raise InvalidArgument(f"{image!r} is not a tag in a registry")
        pooled = pooled_logins(view, caller(request), stack, name)
        logins[name] = [*unchained(offered, name)[:MAX_LOGINS], *pooled]
    answers = await look_up(request, stack, logins)
    found = {name: each.digest for name, each in answers.items() if each.digest}
    newer = await writes(request).update_retrying(partial(_note, stack, found))
    return answer(
        [
            Pulled(image=name, digest=each.digest, newer=name in newer, error=each.error)
            for name, each in answers.items()
        ]
    )


def _note(stack: str, found: Mapping[str, str], tx: Transaction) -> set[str]:
    """Store the digests that the stack's services lack, and return the names of those images."""
    stored, known = read_stack(tx, stack), stack_images(tx, stack)
    pulled = {
        name: each for name, each in stored.pulled_images.items() if name in known and name not in found
    }
    for name, digest in found.items():
        if name in known and (behind := digests_in_use(tx, known[name]) - {digest}):
            pulled[name] = PulledImage(digest=digest, replaces=tuple(sorted(behind)))
    write_stack(tx, replace(stored, pulled_images=pulled))
    return pulled.keys() & found.keys()
