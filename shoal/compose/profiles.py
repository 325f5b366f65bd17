"""A service with `profiles` is deployed only if one of them is active, or if it exists already. Pure."""

from collections.abc import Collection
from dataclasses import replace

from shoal.compose.stack import Stack

ALL = "*"


def with_profiles(stack: Stack, active: Collection[str], existing: Collection[str]) -> Stack:
    """Return the stack without the services of inactive profiles, and with a warning for each of those.

    A service stays if another requires it, or if `existing` has its full name.
    """
    kept, warnings = [], []
    required: set[str] = set()
    for service in reversed(stack.services):
        wanted = not service.profiles or ALL in active or any(each in active for each in service.profiles)
        if not wanted and service.name not in required:
            subject = f"service {service.spec.name} has the profile {service.profiles[0]}"
            if service.spec.name not in existing:
                warnings.append(
                    f"{subject}, and is left out: add --profile {service.profiles[0]} to deploy it"
                )
                continue
            warnings.append(
                f"{subject}, and is deployed because it exists: "
                f"remove it with `shoal service rm {service.spec.name}`"
            )
        kept.append(service)
        required.update(each.name for each in service.depends_on.values() if each.required)
    names = {service.name for service in kept}
    services = tuple(
        replace(service, depends_on={name: how for name, how in service.depends_on.items() if name in names})
        for service in reversed(kept)
    )
    used = {each.target for service in services for each in service.spec.task_template.networks or ()}
    return replace(
        stack,
        services=services,
        networks={name: spec for name, spec in stack.networks.items() if name in used},
        outside_networks={name: node for name, node in stack.outside_networks.items() if name in used},
        warnings=(*stack.warnings, *reversed(warnings)),
    )
