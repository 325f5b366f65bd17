"""A service starts after its dependencies, with the conditions of Compose's `depends_on`. In a stack, names
are those of its own services."""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.spec import ServiceSpec
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import STACK

LABEL = "shoal.depends-on"
STARTED, HEALTHY, COMPLETED = "service_started", "service_healthy", "service_completed_successfully"
CONDITIONS = (STARTED, HEALTHY, COMPLETED)
NEVER_HEALTHY = "finished before it was healthy"
"""The message of a task that is complete, and has not passed its checks."""


class Dependency(NamedTuple):
    """A dependency names another service, and the condition that it must reach."""

    name: str
    condition: str = STARTED
    restart: bool = False
    """A deployment that changes the other service restarts this one."""
    required: bool = True
    """Else a service that is missing, or will not get there, holds nothing up."""

    def __str__(self) -> str:
        parts = [self.name, self.condition]
        parts += ["restart=true"] if self.restart else []
        parts += [] if self.required else ["required=false"]
        return ":".join(parts)


def depends_on(labels: Labels) -> tuple[Dependency, ...]:
    """Return a service's dependencies; none if its label is bad."""
    return _DEPENDENCIES.get(labels) or ()


def read(text: str) -> tuple[Dependency, ...]:
    """Parse dependencies with commas between them. Raises InvalidArgument."""
    dependencies = tuple(_read(part.strip()) for part in text.split(",") if part.strip())
    if twice := [name for name, count in Counter(each.name for each in dependencies).items() if count > 1]:
        raise InvalidArgument(f"it names {min(twice)} twice")
    return dependencies


def label(dependencies: Iterable[Dependency]) -> dict[str, str]:
    """Return the label that states these dependencies; none without any."""
    text = ",".join(map(str, dependencies))
    return {LABEL: text} if text else {}


def whole_name(spec: ServiceSpec, name: str) -> str:
    """Return the full name of the service that a dependency of `spec` names."""
    stack = (spec.labels or {}).get(STACK)
    return f"{stack}_{name}" if stack else name


def dependency(text: str) -> Dependency:
    """Parse one dependency, `NAME` or `NAME:CONDITION`. Raises InvalidArgument."""
    if len(dependencies := read(text)) != 1:
        raise InvalidArgument(f"{text!r} is not one service: write NAME or NAME:{HEALTHY}")
    return dependencies[0]


def _read(part: str) -> Dependency:
    name, *settings = (word.strip() for word in part.split(":"))
    parsed = Dependency(name)
    for word in settings:
        key, _, value = word.partition("=")
        truth = yes_or_no(value)
        if word in CONDITIONS:
            parsed = parsed._replace(condition=word)
        elif key == "restart" and truth is not None:
            parsed = parsed._replace(restart=truth)
        elif key == "required" and truth is not None:
            parsed = parsed._replace(required=truth)
        else:
            raise InvalidArgument(
                f"{word!r} in {part!r} is no condition: write {', '.join(CONDITIONS)}, "
                "restart=true or required=false"
            )
    if not name:
        raise InvalidArgument(f"{part!r} names no service: write NAME:{HEALTHY}")
    return parsed


def _warning(dependencies: tuple[Dependency, ...]) -> str:
    odd = next((each.name for each in dependencies if len(each.name.split()) > 1), "")
    return odd and f"no service can be named {odd!r}: did you mean {','.join(odd.split())}?"


_DEPENDENCIES = Option(
    LABEL,
    read,
    "Service to wait for before this service starts: SERVICE or SERVICE:CONDITION",
    f"db:{HEALTHY}",
    form=Form.LIST,
    from_flag=dependency,
    doubt=_warning,
)
START_ORDER = Extension(
    "Start order", "reference/deployments.md#start-order", [_DEPENDENCIES], who=Who.TEAM, carried=True
)
