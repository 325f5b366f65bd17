"""A wanted stack gets its digests and its logins before it is planned."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from aiohttp import web
from msgspec.structs import replace

from cluster.api.deployments import Pinning, WantedService, WantedStack
from cluster.errors import NotFound
from cluster.objects import Service
from cluster.values.logins import unchained
from manager.api.access import ACCESS
from manager.api.caller import check_lease
from manager.api.pacing import pace
from manager.api.registries.asking import ask, look_up
from manager.api.registries.logins import Offer, settle
from manager.deployments import submission
from manager.deployments.images import digests, running
from manager.deployments.plan_text import MAX_STEPS
from manager.deployments.releases import newest, revision, services_of
from manager.planning.comparison import listed, printable
from manager.rbac import record_own
from manager.store import Transaction, View


class Settled(NamedTuple):
    """The `wanted` stack is to be planned on `view`. `lines` name the changes that no step shows."""

    view: View
    wanted: WantedStack
    lines: list[str]
    warnings: list[str]


async def settle_images(
    request: web.Request, view: View, stack: str, wanted: WantedStack, *, dry_run: bool
) -> Settled:
    """Decide the digests and logins of a request. Raises Conflict, NotFound or Unavailable.

    Services without a digest first get the one that they run; in a dry run, only in a copy of the state.
    """
    access, size = request.app[ACCESS], len(wanted.services)
    pin_on_copy = partial(_pin_on_copy, view, stack, wanted, access.clock.now())
    copy, pinned = await pace(request).compute(pin_on_copy, size)
    if pinned and not dry_run:
        submission.check_free(view, stack, wanted)
        check_lease(request)
        for name, digest in pinned.items():
            await access.store.update_retrying(partial(_pin, stack, name, digest))
        view = access.store.view()
        wanted = replace(wanted, revision=wanted.revision and revision(view, stack))
    else:
        view = copy
    lines = [f"~ image of {listed(list(pinned))}: pinned to the digest that runs"] if pinned else []

    services, login_lines, warnings = await _with_logins(request, view, stack, wanted.services)
    images = await pace(request).compute(partial(digests.named_images, view, stack, services), size)
    unknown = {
        image.name: [login for each in image.wanted for login in unchained(each.registry_auth, image.name)]
        async for image in pace(request).each(images)
        if digests.needs_lookup(view, image)
    }
    answers = await look_up(request, stack, unknown)
    found = {name: each.digest for name, each in answers.items()}
    for image in images:  # the client has said that it leaves these to the cluster
        answer, kept = answers.get(image.name), image.known.digest
        if answer is None:
            continue
        if answer.missing and not (kept or image.present or wanted.as_docker):
            await _check_missing(request, wanted, image, answer.error)
        if not answer.digest:
            outcome = f"it keeps its old one ({kept})" if kept else "nodes may run different ones"
            warnings.append(f"the cluster could not pin image {image.name} to a digest: {outcome}")
        elif answer.digest != kept:
            lines.append(
                f"~ image {image.name}: pinned to a digest by the cluster, which can read its registry"
            )
    decide = partial(_with_digests, view, replace(wanted, services=services), images, found)
    wanted, splits = await pace(request).compute(decide, size)
    return Settled(view, wanted, _shown([*lines, *login_lines]), _shown([*warnings, *splits]))


async def _check_missing(
    request: web.Request, wanted: WantedStack, image: digests.NamedImage, error: str
) -> None:
    """Raise NotFound for a tag that its registry lacks, unless the client could see that and has gone on."""
    name = image.wanted[0].spec.name
    question = image.name, next(each.registry_auth for each in wanted.services if each.spec.name == name)
    if (await ask(request, [question]))[question].denied:
        raise NotFound(
            f"image {image.name} does not exist in its registry ({printable(error)}). Nothing was "
            "changed: correct the name, or push the image. If it was loaded on the nodes, write "
            "`pull_policy: never`"
        )


def _shown(lines: list[str]) -> list[str]:
    return [printable(line) for line in list(dict.fromkeys(lines))[:MAX_STEPS]]


def _pin_on_copy(view: View, stack: str, wanted: WantedStack, now: int) -> tuple[View, dict[str, str]]:
    """Return the state with the running digests pinned, and those digests by the services' names."""
    last, pinned = newest(view, stack), dict[str, str]()
    if last is not None and last.status.active:  # it would take a pin for somebody's interference
        return view, pinned
    for image in digests.named_images(view, stack, wanted.services):
        names = {each.spec.name for each in image.wanted if each.pinning is not Pinning.NEVER}
        for name in sorted(names & image.present.keys()):
            if digest := running.digest_to_pin(view, image.present[name], image.known.digest):
                tx = Transaction(view)
                _pin(stack, name, digest, tx)
                if not tx.too_large:
                    view, _ = tx.commit(view.index + 1, now)
                    pinned[name] = digest
    return view, pinned


def _pin(stack: str, name: str, digest: str, tx: Transaction) -> None:
    old = tx.by_name(Service, name)
    if old is not None and running.digest_to_pin(tx, old, digest) == digest:
        running.pin(tx, stack, old, digest)
        record_own(tx, old, tx.get(Service, old.id), because="pinned to the image that runs")


async def _with_logins(
    request: web.Request, view: View, stack: str, wanted: Sequence[WantedService]
) -> tuple[list[WantedService], list[str], list[str]]:
    """Return the services with the logins that they are to have, the plan's lines and the warnings."""
    present = {each.spec.name: each for each in services_of(view, stack)}
    offers = [
        Offer(
            stack,
            each.spec.task_template.image,
            present.get(each.spec.name),
            each.registry_auth,
            each.spec.name,
        )
        for each in wanted
    ]
    services, warnings = [], []
    changes: dict[str, list[str]] = {}
    for service, outcome in zip(wanted, await settle(request, view, offers), strict=True):
        services.append(replace(service, registry_auth=outcome.login))
        if outcome.change:
            changes.setdefault(outcome.change, []).append(service.spec.name)
        if outcome.warning:
            warnings.append(outcome.warning)
    lines = [f"~ login of {listed(names)}: {change}" for change, names in changes.items()]
    return services, lines, warnings


def _with_digests(
    view: View, wanted: WantedStack, images: Sequence[digests.NamedImage], found: dict[str, str]
) -> tuple[WantedStack, list[str]]:
    """Return the stack with its digests, and a warning for each name that keeps several."""
    decided = {
        service.spec.name: replace(service, pinning=Pinning.AS_GIVEN)
        for image in images
        for service in digests.decide(view, image, found.get(image.name, ""))
    }
    rewritten = {each.spec.name for each in wanted.services}
    after = {
        name: service.spec
        for image in images
        for name, service in image.present.items()
        if name not in rewritten and (not wanted.prune or name in wanted.spare)
    }
    after |= {name: service.spec for name, service in decided.items()}
    warnings = [warning for image in images for warning in digests.split_warning(view, image, after)]
    services = [decided.get(each.spec.name, each) for each in wanted.services]
    return replace(wanted, services=services), warnings
