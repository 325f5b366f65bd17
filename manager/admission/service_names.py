"""A project's service may have a dot in its name, as under Compose.

Dots also separate the parts of a task's name (SERVICE.SLOT.ID) and of an anonymous volume's name
(SERVICE.PATH.SLOT). These names stay unambiguous because no service's name, followed by a dot, begins the
name of another service.
"""

from cluster.errors import InvalidArgument
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from manager.store import View


def check_new_name(view: View, spec: ServiceSpec) -> None:
    """Raise ShoalError if a new service's name is ambiguous."""
    name, stack = spec.name, (spec.labels or {}).get(STACK)
    beginnings = (name[:at] for at, character in enumerate(name) if character == ".")
    others = [each for each in beginnings if view.by_name(Service, each)]
    siblings = (each.spec.name for each in (view.of_stack(Service, stack) if stack else ()))
    others += (each for each in siblings if each.lower().startswith(f"{name.lower()}."))
    if others:
        short, long = sorted((name, min(others)), key=len)
        raise InvalidArgument(
            f"the tasks and volumes of service {long} could not be told from those of service {short}, whose "
            f"names also begin with `{short}.`: rename or remove one of the two. A network alias can keep "
            "its former name reachable"
        )
