"""POST /shoal/stacks/{stack}/pulls notes the newest images of a stack's tags, for its next deployment."""

from collections.abc import Mapping
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.api.stacks.pulls import Pulled, WantedPulls
from cluster.errors import InvalidArgument
from cluster.objects.formats import STORED_STACKS
from cluster.objects.stacks.images import PulledImage
from cluster.rbac import UserRole
from cluster.values.image_names import repository_of, tag_name
from cluster.values.logins import unchained
from manager.admission.logins import MAX_LOGINS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import confirm
from manager.api.registries.asking import look_up
from manager.api.registries.logins import stored_login
from manager.api.workloads.deployments import stack_in
from manager.deployments.images.digests import users_by_name
from manager.deployments.images.running import digest_of
from manager.deployments.releases import services_of
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction
from manager.store.format import check_allows


@documented(body=WantedPulls, returns=list[Pulled])
async def pull(request: web.Request) -> web.Response:
    """Ask the registries what a stack's tags stand for now. Its next deployment takes these images."""
    stack, wanted = stack_in(request, UserRole.DEPLOYER), await body(request, WantedPulls)
    view = (await confirm(request)).view
    check_allows(view, STORED_STACKS)
    stored: dict[str, dict[str, None]] = {}
    for service in services_of(view, stack):
        image = service.spec.task_template.image
        stored.setdefault(repository_of(image), {})[stored_login(service, image)] = None
    logins: dict[str, list[str]] = {}
    for image, offered in wanted.images.items():
        if "@" in image or not (name := tag_name(image)):
            raise InvalidArgument(f"{image!r} is not a tag in a registry")
        chains = (offered, *stored.get(repository_of(image), ()))
        logins[name] = [login for chain in chains for login in unchained(chain, name)[:MAX_LOGINS]]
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
    stored, users = read_stack(tx, stack), users_by_name(services_of(tx, stack))
    pulled = {
        name: each for name, each in stored.pulled_images.items() if name in users and name not in found
    }
    for name, digest in found.items():
        if behind := {digest_of(tx, service) for service in users.get(name, ())} - {digest}:
            pulled[name] = PulledImage(digest=digest, replaces=tuple(sorted(behind)))
    write_stack(tx, replace(stored, pulled_images=pulled))
    return pulled.keys() & found.keys()
