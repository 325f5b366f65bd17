"""Managers up to 0.3.0 don't judge whose a stack is. The client then applies their successors' rule itself,
to the configs `STACK_shoal.project` and the marks of the kept values."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from cluster.api.spec_json import spec_json
from cluster.api.stacks import identity, marks
from cluster.api.stacks.checkout import Checkout, Purpose, Verdict
from cluster.api.stacks.identity import Holding
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.project_config import (
    MARKS,
    RECORD,
    config_name,
    config_spec,
    environment_in,
    identity_in,
)
from shoal.client.answers import ObjectJson, ServiceJson
from shoal.client.engine.errors import Denied
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services
from shoal.client.stacks import variables
from shoal.client.stacks.namespace import IMAGE, Namespace
from shoal.client.stacks.state import find, name_of

_MAX_LEFT = 50


def verdict(engine: Engine, stack: str, checkout: Checkout, purpose: Purpose) -> Verdict:
    """Decide whether a checkout may act on a stack."""
    return identity.judge(
        checkout, purpose, holding(engine, stack), _others(engine, stack, checkout, purpose)
    )


def claim(engine: Engine, stack: str, checkout: Checkout) -> None:
    """Record that a stack is the checkout's, and tell the project's other stacks if it has moved."""
    own, others = holding(engine, stack), _others(engine, stack, checkout, Purpose.DEPLOY)
    _write(engine, own, identity.claimed(checkout, own), checkout.environment)
    # With -e, a client may not write to other environments. Each of them is then taken over by itself.
    for name in () if checkout.environment else identity.relatives(checkout, own, others):
        other = others[name]
        _write(engine, other, identity.introduced(checkout, other.project), other.environment)


def environments(engine: Engine) -> dict[str, str]:
    """Return the environment of each stack that has a config; "" for one that was deployed without."""
    return {stack: environment_in(_labels(config)) for stack, config in _configs(engine).items()}


@contextmanager
def kept(
    engine: Engine, stack: str, services: Sequence[ServiceJson], has_data: Callable[[], bool]
) -> Iterator[None]:
    """Write the config again after a removal that has left data. A stored `Stack` needs none of this, and
    does not pose as a config among the stack's objects."""
    listed: list[ObjectJson] = engine.get("/configs", filters=Namespace(stack).filter) or []
    labels = _labels(next((each for each in listed if name_of(each) == config_name(stack)), None))
    yield
    if labels and has_data():
        project = identity_in(labels)
        left = images(stack, services[:_MAX_LEFT]) or project.removed_services or {}
        spec = config_spec(stack, replace(project, removed_services=left), environment_in(labels))
        engine.post("/configs/create", spec_json(spec))


def holding(engine: Engine, stack: str) -> Holding:
    """Return what a stack holds, and for whom."""
    labels = _labels(find(engine, "config", config_name(stack)))
    project, has_values = identity_in(labels), False
    with suppress(Denied):  # a viewer can neither read nor change the values
        values, of_values = variables.read(engine, stack)
        project, has_values = replace(project, marks=project.marks or tuple(of_values)), bool(values)
    running = images(stack, list_services(engine, Namespace(stack).filter))
    return Holding(stack, project, environment_in(labels), running, has_values)


def images(stack: str, services: Sequence[ServiceJson]) -> dict[str, str]:
    """Return the images by service, as the files have named both."""
    return {Namespace(stack).descope(name_of(each)): _labels(each).get(IMAGE, "") for each in services}


def _others(engine: Engine, stack: str, checkout: Checkout, purpose: Purpose) -> dict[str, Holding]:
    """Return only the stacks that may be the project's, since each takes three requests."""
    ours = (*checkout.marks, *checkout.former_marks)
    configs = _configs(engine) if purpose is Purpose.DEPLOY else {}
    names = {
        name
        for name, config in configs.items()
        if name.startswith(f"{stack}-") or marks.shared_kinds(ours, identity_in(_labels(config)).marks)
    }
    return {name: holding(engine, name) for name in {*names, checkout.shared} - {stack, ""}}


def _configs(engine: Engine) -> dict[str, ObjectJson]:
    listed: list[ObjectJson] = engine.get("/configs", filters={"label": [MARKS]}) or []
    suffix = f"_{RECORD}"
    return {name_of(each).removesuffix(suffix): each for each in listed if name_of(each).endswith(suffix)}


def _write(engine: Engine, stack: Holding, project: ProjectIdentity, environment: str) -> None:
    if (project, environment) == (stack.project, stack.environment):
        return
    spec = config_spec(stack.name, project, environment)
    if (config := find(engine, "config", spec.name)) is None:
        engine.post("/configs/create", spec_json(spec))
    else:
        relabelled = {**config["Spec"], "Labels": spec.labels}
        engine.post(f"/configs/{config['ID']}/update", relabelled, version=config["Version"]["Index"])
    if stack.has_values:
        variables.update(engine, stack.name, {}, marks=project.marks)


def _labels(owner: ObjectJson | None) -> dict[str, str]:
    return dict(owner["Spec"].get("Labels") or {}) if owner else {}
