"""Every write's registry login is tested here before it may displace another."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import NamedTuple

from aiohttp import web

from cluster.api.documented import documented
from cluster.objects import Service
from cluster.spec.image_names import repository_of
from cluster.values.logins import bound, chained, login_for, unchained
from cluster.values.stack_label import STACK
from manager.admission.logins import MAX_LOGINS, Candidates, choose
from manager.admission.lookup import find_service
from manager.admission.revisions import without_credentials
from manager.api.caller import caller, writes
from manager.api.pacing import pace
from manager.api.registries.asking import ask
from manager.deployments.images.logins import forget_removed_logins, pooled_logins, stored_login
from manager.rbac.scoped import unscoped
from manager.store import Transaction, View


class Offer(NamedTuple):
    """A write gives the service `old`, or a new one, this image. The client's `login` may be empty."""

    stack: str
    image: str
    old: Service | None
    login: str
    service_name: str


class Outcome(NamedTuple):
    """The service is to have this `login`, with its fallbacks. `change` and `warning` are for the user."""

    login: str = ""
    change: str = ""
    warning: str = ""


async def settle(request: web.Request, view: View, offers: Sequence[Offer]) -> list[Outcome]:
    """Test the logins that may displace others, and return the outcome of each offer."""
    pool = cache(partial(pooled_logins, view, caller(request)))
    every = [_candidates(offer, pool) async for offer in pace(request).each(offers)]
    answers = await ask(request, ((each.image, login) for each in every for login in each.to_test))
    outcomes = []
    async for offer, candidates in pace(request).each(list(zip(offers, every, strict=True))):
        if not candidates.kept:  # nothing can be displaced
            first = chained(candidates.offered) if len(candidates.offered) > 1 else offer.login
            change = choose(candidates, {}, offer.service_name).change if candidates.offered else ""
            outcomes.append(Outcome(_first_login(offer, bound(first, offer.image)), change))
            continue
        choice = choose(
            candidates,
            {login: answers[offer.image, login] for login in candidates.to_test},
            offer.service_name,
        )
        login = chained(choice.logins) if choice.change else stored_login(offer.old, offer.image)
        outcomes.append(Outcome(login, choice.change, choice.warning))
    return outcomes


def _first_login(offer: Offer, login: str) -> str:
    """A login for another registry than the image's can't be tested, so it displaces none of a rollback."""
    has_any = offer.old is not None and bool(offer.old.registry_auth)
    return login_for(login, offer.image) if has_any else login


def _candidates(offer: Offer, pool: Callable[[str, str], tuple[str, ...]]) -> Candidates:
    stack, image, old, login, _ = offer
    before = old.spec.task_template.image if old else ""
    is_newcomer = not before or (before != image and repository_of(before) != repository_of(image))
    return Candidates(
        image,
        own=unchained(stored_login(old, image), image),
        shared=pool(stack, image) if is_newcomer else (),
        offered=unchained(login, image)[:MAX_LOGINS],
    )


@documented(status=204)
async def forget(request: web.Request) -> web.Response:
    """Remove all registry logins of a service. Its tasks go on."""
    await writes(request).update_retrying(partial(_forget, request.match_info["id"]))
    return web.Response(status=204)


def _forget(name: str, tx: Transaction) -> None:
    service = find_service(tx, name)
    tx.update(without_credentials(service))
    forget_removed_logins(unscoped(tx), (service.spec.labels or {}).get(STACK, ""))
