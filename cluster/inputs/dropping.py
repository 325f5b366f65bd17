"""An argument of `--drop-input` names a whole input, or one of its variables or files.

`NAME@SERVICE,…` only lets these services go without what can't be kept. It removes nothing else.
"""

from collections.abc import Collection, Iterable

from cluster.objects.stacks.inputs import Input, InputKind


def for_services(given: Input, services: Iterable[str]) -> str:
    """Return the argument that lets only these services go without an input."""
    return f"{given.name}@{','.join(sorted(set(services)))}"


def _services_in(argument: str, given: Input) -> list[str]:
    name, at, services = argument.rpartition("@")
    return services.split(",") if at and name == given.name else []


def path_in_checkout(bind: Input, key: str) -> str:
    """Return the argument that names one file of a bind."""
    return (bind.name + key.removeprefix(bind.target)).removeprefix("./")


def _names_of(given: Input, key: str) -> set[str]:
    if given.kind is InputKind.BIND:
        return {given.name, key, path_in_checkout(given, key)}
    return {given.name} if given.kind is InputKind.VARIABLE else {given.name, key}


def removes(arguments: Collection[str], given: Input, key: str) -> bool:
    """Return whether the arguments remove what a missing input has given for this key."""
    return not _names_of(given, key).isdisjoint(arguments)


def allows_loss(arguments: Collection[str], given: Input, service: str, key: str) -> bool:
    """Return whether the arguments let a service go without a key that can't be kept."""
    return removes(arguments, given, key) or any(service in _services_in(each, given) for each in arguments)


def matches(argument: str, given: Input) -> bool:
    """Return whether an argument names this input, or a part of it."""
    is_whole = argument == given.name or bool(_services_in(argument, given))
    return is_whole or any(argument in _names_of(given, key) for key in given.feeds)
