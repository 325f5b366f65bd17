"""A stack from Compose files becomes the request for a deployment, and its refusals get file and line."""

from collections.abc import Callable, Collection, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from cluster.api.deployments import (
    MAX_BYTES,
    MAX_OBJECTS,
    MAX_TIMEOUT_SECONDS,
    Preview,
    Refusal,
    WantedService,
    WantedStack,
)
from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.spec import ConfigSpec, SecretSpec, TaskSpec
from cluster.validation.handover import claims
from shoal.cli.obstacles import Obstacles
from shoal.cli.typed_command import shoal_line
from shoal.client.answers import ServiceJson, SpecJson
from shoal.client.engine.requests import Engine, json_body
from shoal.client.stacks.state import find, name_of
from shoal.client.typed import spec_of, typed
from shoal.compose.sections.services import Service
from shoal.compose.stack import Stack
from shoal.compose.syntax.node import ComposeError
from shoal.stack.images import Pin, digest_holders, digest_source, set_image
from shoal.stack.refusals import check_networks, check_refusals

_SPARE_BYTES = 64 << 10
"""The request's other fields fit in here."""


def wanted_stack(
    stack: Stack,
    deployed: Sequence[ServiceJson],
    resolve: str,
    pin: Pin,
    login: Callable[[str], str],
    recreated: Collection[str] = (),
) -> WantedStack:
    """Return the stack with its images pinned. `login` gives an image's X-Registry-Auth.

    Raises InvalidArgument if it is too large.
    """
    present = {name_of(each): each for each in deployed}
    holders = digest_holders(deployed)

    def wanted(service: Service) -> WantedService:
        given: SpecJson = spec_json(service.spec)
        source = digest_source(service, present.get(service.spec.name), holders)
        pinning = set_image(service, given, source, login(service.image), resolve, pin)
        spec = replace(service.spec, task_template=typed(given["TaskTemplate"], TaskSpec))
        written = service.written
        if written is not None:
            template = replace(spec.task_template, restart_policy=written.task_template.restart_policy)
            written = replace(written, task_template=template)
        elif service.restart_unset:
            written = replace(spec, task_template=replace(spec.task_template, restart_policy=None))
        return WantedService(
            spec=spec,
            depends_on=",".join(map(str, service.depends_on.values())),
            migration=service.is_step,
            written=written,
            starts_again=service.starts_again,
            registry_auth=login(service.image),
            recreate=service.name in recreated,
            pinning=pinning,
            host_paths=list(service.host_paths) or UNSET,
        )

    return _request(stack, list(map(wanted, stack.services)))


def check_size(stack: Stack) -> None:
    """Raise InvalidArgument if a stack is too large even before its images are built and pinned."""
    _request(stack, [WantedService(spec=each.spec) for each in stack.services])


def _request(stack: Stack, services: list[WantedService]) -> WantedStack:
    request = WantedStack(
        services=services,
        networks=[spec for _, spec in sorted(stack.networks.items())],
        volumes=list(stack.volumes),
        secrets=[each.spec for each in stack.secrets if isinstance(each.spec, SecretSpec)],
        configs=[each.spec for each in stack.configs if isinstance(each.spec, ConfigSpec)],
    )
    if request.objects > MAX_OBJECTS or len(json_body(spec_json(request))) > MAX_BYTES - _SPARE_BYTES:
        raise InvalidArgument(
            f"stack {stack.namespace.name} has more than {MAX_OBJECTS} objects or {MAX_BYTES >> 20} MiB, "
            "which is too large for one deployment. Nothing was changed: make its largest secrets and "
            "configs external, or split it into several stacks"
        )
    return request


def timeout_of(seconds: float | None) -> float:
    """Return the request's `Timeout` for --timeout, which is None if it was not given."""
    return 0 if seconds is None else min(max(seconds, 0.001), MAX_TIMEOUT_SECONDS)


def check_preview(
    engine: Engine, stack: Stack, preview: Preview, left_out: Sequence[ServiceJson] = ()
) -> None:
    """Raise InvalidArgument for a plan's refusals. The services `left_out` would go with --prune."""
    if not preview.refusals:
        return
    obstacles = Obstacles()
    with obstacles.gathering():
        check_networks(engine, stack)
    for kind, payloads in (("secret", stack.secrets), ("config", stack.configs)):
        for each in payloads:
            if each.spec is None and find(engine, kind, each.name) is None:
                text = f"{kind} {each.name!r} is declared as external, but could not be found"
                creation = shoal_line(kind, "create", each.name, "-")
                obstacles.add(
                    ComposeError(each.node, f"{text}. To create it from standard input, run `{creation}`")
                )
    obstacles.check()  # the managers' refusals would only repeat these
    holders = {claim: name_of(each) for each in left_out for claim in claims(spec_of(each))}
    wanted = {each.spec.name: claims(each.spec) for each in stack.services}
    refusals = []
    for refusal in preview.refusals:
        names = ", ".join(sorted({holders[each] for each in wanted.get(refusal.name, ()) if each in holders}))
        advice = f". {names} is not in the files: --prune removes it" if names else ""
        flag = "--prune" if names else refusal.flag
        refusals.append(replace(refusal, message=refusal.message + advice, flag=flag if left_out else ""))
    for flag in sorted({each.flag for each in refusals}):
        error = _as_error(stack, [each for each in refusals if each.flag == flag])
        obstacles.add(error.unless(flag) if flag else error)
    obstacles.check()


def _as_error(stack: Stack, refusals: Sequence[Refusal]) -> InvalidArgument:
    try:
        check_refusals(stack, refusals)
    except ComposeError as error:
        return error
    return InvalidArgument("\n".join(f"{each.kind} {each.name}: {each.message}" for each in refusals))
