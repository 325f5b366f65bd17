"""`shoal quota …` sets, lists and removes the quotas of stacks."""

from collections.abc import Callable

import click

from cluster.errors import InvalidArgument
from cluster.quotas.measures import (
    ADDRESSES,
    CONFIGS,
    CPUS,
    MEASURES,
    MEMORY,
    NETWORKS,
    OBJECT_COUNTS,
    PORTS,
    RELEASE_SIZE,
    RELEASES,
    SECRETS,
    SERVICES,
    STACKS,
    STORED_MEASURES,
    STORED_SIZE,
    SUBNETS,
    TASKS,
    VOLUME_SIZE,
    Measure,
    cpus_text,
    size_text,
)
from cluster.rbac import WILDCARD
from cluster.template import Record
from cluster.validation.stack_pattern import is_pattern
from cluster.values.quantities import nano_cpus, size, whole
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group, Option, one, value
from shoal.cli.output import eprint
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json

_NONE = -1
"""A flag has this value when it says `none`."""
_BOUNDS = {
    "tasks": TASKS,
    "cpus": CPUS,
    "memory": MEMORY,
    "addresses": ADDRESSES,
    "subnets": SUBNETS,
    "ports": PORTS,
    "volume_size": VOLUME_SIZE,
    "services": SERVICES,
    "secrets": SECRETS,
    "configs": CONFIGS,
    "networks": NETWORKS,
    "stored_size": STORED_SIZE,
    "releases": RELEASES,
    "release_size": RELEASE_SIZE,
    "stacks": STACKS,
}
_DEFAULTS = {"default_cpu": "NanoCPUs", "default_memory": "MemoryBytes", "default_pids": "Pids"}
_COLUMNS = Columns.of(
    "Stack Tasks CPUs Memory Addresses Subnets Ports Volumes Priority Defaults "
    "Services Secrets Configs Networks Stored Releases History Stacks"
)


def _number(text: str) -> int:
    if (number := whole(text)) is None:
        raise InvalidArgument(f"{text!r} is no whole number: write for example 20, or none")
    return number


def _flag(name: str, help: str, kind: str = "number", read: Callable[[str], int] = _number) -> Option:
    return one(name, help, value(kind, lambda text: _NONE if text.lower() == "none" else read(text)))


@click.group(cls=Group)
def quota() -> None:
    """Manage resource quotas of stacks."""


@quota.command(name="set")
@click.argument("stack")
@_flag("--stacks", "Stacks of a pattern that have services")
@_flag("--tasks", "Tasks of all its services")
@_flag("--cpus", "CPUs of all its tasks, by their limits or else their reservations", "decimal", nano_cpus)
@_flag("--memory", "Memory of all its tasks, by their limits or else their reservations", "bytes", size)
@_flag("--addresses", "Addresses in shared networks and in ingress")
@_flag("--subnets", "Subnets of its own networks")
@_flag("--ports", "Published ports")
@_flag("--volume-size", "Size of its replicated and cluster volumes", "bytes", size)
@_flag("--services", "Services")
@_flag("--secrets", "Secrets, without their old versions")
@_flag("--configs", "Configs, without their old versions")
@_flag("--networks", "Networks")
@_flag(
    "--stored-size", "Size of its services, secrets, configs and other objects on the managers", "bytes", size
)
@_flag("--releases", "Releases that are kept")
@_flag("--release-size", "Size of the releases that are kept", "bytes", size)
@_flag("--priority", "Highest priority that its deployers may give")
@_flag("--default-cpu", "CPU limit of a task that names none", "decimal", nano_cpus)
@_flag("--default-memory", "Memory limit of a task that names none", "bytes", size)
@_flag("--default-pids", "Limit of processes of a task that names none")
@pass_session
def set_quota(session: Session, /, stack: str, **flags: int | None) -> None:
    """Set a stack's quota.

    Limits that you omit are unchanged. The value `none` removes a limit, or resets it if it has a default. If
    STACK is a pattern such as 'shop-pr-*', all matching stacks share one quota.
    """
    given = {name: amount for name, amount in flags.items() if amount is not None}
    if not given:
        raise click.UsageError("say what to set, for example --tasks 20")
    is_pattern(stack)  # refuses an odd pattern before it becomes a path
    known: Json = next((each for each in session.engine.get("/shoal/quotas") if each["Stack"] == stack), {})
    bounds = known.get("Bounds", {}) | {_BOUNDS[name].key: given[name] for name in given.keys() & _BOUNDS}
    defaults = {_DEFAULTS[name]: max(0, given[name]) for name in given.keys() & _DEFAULTS}
    wanted = {
        "Bounds": {key: bound for key, bound in bounds.items() if bound != _NONE},
        "Priority": max(0, given["priority"] if "priority" in given else known.get("Priority", 0)),
        "DefaultLimits": known.get("DefaultLimits", {}) | defaults,
    }
    stored = session.engine.post(f"/shoal/quotas/{stack}", wanted)
    click.echo(stack)
    _warn(stored)


@quota.command(name="ls")
@format_option
@pass_session
def list_quotas(session: Session, form: str) -> None:
    """List quotas, with each stack's usage and limits."""
    quotas = session.engine.get("/shoal/quotas", teams=True)
    show_list(form, _COLUMNS, [_row(each) for each in quotas], quotas)
    for each in quotas:
        _warn(each)


@quota.command(name="rm")
@click.argument("stacks", metavar="STACK…", nargs=-1, required=True)
@pass_session
def remove(session: Session, stacks: tuple[str, ...]) -> None:
    """Remove the quotas of stacks."""
    remove_each(stacks, lambda stack: session.engine.delete(f"/shoal/quotas/{stack}"))


def _amounts(quota: Json) -> tuple[Json, Json]:
    """Return what is used, and the bounds in force."""
    return quota["Used"] | quota.get("Stored", {}), quota["Bounds"] | quota.get("StoredBounds", {})


def _share(quota: Json, measure: Measure) -> str:
    used, bound = (each.get(measure.key) for each in _amounts(quota))
    return "/".join(measure.text(each) for each in (used, bound) if each is not None)


def _row(quota: Json) -> Record:
    limits = quota["DefaultLimits"]
    kinds = (("cpu", "NanoCPUs", cpus_text), ("memory", "MemoryBytes", size_text), ("pids", "Pids", str))
    defaults = ",".join(f"{name}={text(limits[key])}" for name, key, text in kinds if limits[key])
    is_name = WILDCARD in quota["Stack"] and not quota.get("Pattern")
    stack = f"{quota['Stack']} (no pattern)" if is_name else quota["Stack"]
    cells = (stack, *(_share(quota, each) for each in MEASURES), str(quota["Priority"]), defaults)
    stored = (_share(quota, each) for each in (*STORED_MEASURES, STACKS))
    return Record(dict(zip(_COLUMNS.headings, (*cells, *stored), strict=True)))


def _warn(quota: Json) -> None:
    used, bounds = _amounts(quota)
    over = [
        each
        for each in (*MEASURES, *OBJECT_COUNTS, STORED_SIZE, STACKS)
        if each.key in bounds and used[each.key] > bounds[each.key]
    ]
    if over:
        shares = ", ".join(f"{each.noun} {_share(quota, each)}" for each in over)
        eprint(f"stack {quota['Stack']} is over its quota ({shares}): what runs goes on, and it gets no more")
