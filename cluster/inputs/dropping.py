"""Interprets `--drop-input`, which lets a deployment lose the values of a missing file or variable.

An argument names a whole input, such as an env file or a folder, or one of its variables or files. The form
`NAME@SERVICE,…` is narrower: it applies only to the listed services, and only to values that cannot be copied
from the deployed spec.
"""

from collections.abc import Collection, Iterable

from cluster.objects.stacks.inputs import Input, InputKind


def for_services(given: Input, services: Iterable[str]) -> str:
    """Return the `--drop-input` argument `NAME@SERVICE,…`, which lets only these services lose an input."""
    return f"{given.name}@{','.join(sorted(set(services)))}"


def _services_in(argument: str, given: Input) -> list[str]:
    name, at, services = argument.rpartition("@")
    return services.split(",") if at and name == given.name else []


def path_in_checkout(bind: Input, key: str) -> str:
    """Return the path in the project of the bind-mounted file whose container path is `key`.

    For the mount `conf:/etc/app`, `/etc/app/a.ini` gives `conf/a.ini`. `--drop-input` accepts such a path.
    """
    return (bind.name + key.removeprefix(bind.target)).removeprefix("./")


def _names_of(given: Input, key: str) -> set[str]:
    if given.kind is InputKind.BIND:
        return {given.name, key, path_in_checkout(given, key)}
    return {given.name} if given.kind is InputKind.VARIABLE else {given.name, key}


def removes(arguments: Collection[str], given: Input, key: str) -> bool:
    """Return whether the `--drop-input` arguments ask to remove the value that an input gave to this key."""
    return not _names_of(given, key).isdisjoint(arguments)


def allows_loss(arguments: Collection[str], given: Input, service: str, key: str) -> bool:
    """Return whether the `--drop-input` arguments let a service be deployed without the value of `key`.

    This is asked only about a key whose deployed value cannot be copied into the new spec.
    """
    return removes(arguments, given, key) or any(service in _services_in(each, given) for each in arguments)


def matches(argument: str, given: Input) -> bool:
    """Return whether a `--drop-input` argument names this input, or one of its variables or files."""
    is_whole = argument == given.name or bool(_services_in(argument, given))
    return is_whole or any(argument in _names_of(given, key) for key in given.feeds)
