"""Every write's registry login is tested here before it may displace another."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.errors import ShoalError
from cluster.objects import Service
from cluster.rbac import Caller
from cluster.values.image_names import repository_of
from cluster.values.logins import bound, chained, login_for, unchained
from manager.admission.logins import MAX_LOGINS, Candidates, choose
from manager.admission.lookup import find_service
from manager.admission.revisions import without_credentials
from manager.api.caller import caller, writes
from manager.api.pacing import pace
from manager.api.registries.asking import ask
from manager.deployments.images.running import with_image
from manager.rbac import check_changes
from manager.store import Transaction, View


class Offer(NamedTuple):
    """A write gives the service `old`, or a new one, this image. The client's `login` may be empty."""

    stack: str
    image: str
    old: Service | None
    login: str


class Outcome(NamedTuple):
    """The service is to have this `login`, with its fallbacks. `change` and `warning` are for the user."""

    login: str = ""
    change: str = ""
    warning: str = ""


async def settle(request: web.Request, view: View, offers: Sequence[Offer]) -> list[Outcome]:
    """Test the logins that may displace others, and return the outcome of each offer."""
    stacks = _StackLogins(view, caller(request))
    every = [_candidates(offer, stacks) async for offer in pace(request).each(offers)]
    answers = await ask(request, ((each.image, login) for each in every for login in each.to_test))
    outcomes = []
    async for offer, candidates in pace(request).each(list(zip(offers, every, strict=True))):
        if not candidates.kept:  # nothing can be displaced
            first = chained(candidates.offered) if len(candidates.offered) > 1 else offer.login
            change = choose(candidates, {}).change if candidates.offered else ""
            outcomes.append(Outcome(_first_login(offer, bound(first, offer.image)), change))
            continue
        choice = choose(candidates, {login: answers[offer.image, login] for login in candidates.to_test})
        login = chained(choice.logins) if choice.change else stored_login(offer.old, offer.image)
        outcomes.append(Outcome(login, choice.change, choice.warning))
    return outcomes


def _first_login(offer: Offer, login: str) -> str:
    """A login for another registry than the image's can't be tested, so it displaces none of a rollback."""
    has_any = offer.old is not None and bool(offer.old.registry_auth)
    return login_for(login, offer.image) if has_any else login


def stored_login(service: Service | None, image: str) -> str:
    """Return a service's chain of logins for an image's registry, or ""."""
    if service is None or not service.registry_auth:
        return ""
    chains = (bound(service.registry_auth, service.spec.task_template.image), *service.former_logins)
    return next((chain for chain in chains if login_for(chain, image)), "")


class _StackLogins:
    """This class finds the logins with which a stack's services pull from a repository."""

    def __init__(self, view: View, user: Caller) -> None:
        self._view, self._user = view, user
        self._holders: dict[str, dict[str, list[Service]]] = {}

    def shared(self, stack: str, image: str) -> tuple[str, ...]:
        """Return the logins that a service gets when it begins to use an image's repository."""
        if stack not in self._holders:
            self._holders[stack] = {}
            for service in self._view.of_stack(Service, stack):
                if service.registry_auth:
                    repository = repository_of(service.spec.task_template.image)
                    self._holders[stack].setdefault(repository, []).append(service)
        if not self._holders[stack] or not (repository := repository_of(image)):
            return ()
        holders = filter(self._may_use, self._holders[stack].get(repository, [])[:MAX_LOGINS])
        logins = (login for each in holders for login in unchained(stored_login(each, image), image))
        return tuple(dict.fromkeys(logins))

    def _may_use(self, holder: Service) -> bool:
        """Return whether the user could use the holder's login anyway, by giving it another image."""
        template = holder.spec.task_template
        other = with_image(template, f"{repository_of(template.image)}:{holder.id}")
        trial = Transaction(self._view)
        trial.update(replace(holder, spec=replace(holder.spec, task_template=other)))
        try:
            check_changes(trial, self._user)
        except ShoalError:
            return False
        return True


def _candidates(offer: Offer, stacks: _StackLogins) -> Candidates:
    stack, image, old, login = offer
    before = old.spec.task_template.image if old else ""
    is_newcomer = not before or (before != image and repository_of(before) != repository_of(image))
    return Candidates(
        image,
        own=unchained(stored_login(old, image), image),
        shared=stacks.shared(stack, image) if stack and is_newcomer else (),
        offered=unchained(login, image)[:MAX_LOGINS],
    )


@documented(status=204)
async def forget(request: web.Request) -> web.Response:
    """Remove all registry logins of a service. Its tasks go on."""
    await writes(request).update_retrying(partial(_forget, request.match_info["id"]))
    return web.Response(status=204)


def _forget(name: str, tx: Transaction) -> None:
    tx.update(without_credentials(find_service(tx, name)))
