"""`stack deploy` and the library report no inputs, but the record shows which variables they lacked."""

import re
from collections.abc import Collection, Iterable, Iterator

from cluster.inputs.history import Running, text_hash
from cluster.inputs.specs import container_of, environment_of, with_container, with_variables
from cluster.objects.stacks.inputs import CLUSTER, ENVIRONMENT, GIT, InputKind
from cluster.spec import ServiceSpec

COMMAND_FIELDS = {"command": "args", "entrypoint": "command"}
"""These keys of a Compose file are these fields of a container."""


def command_hash(words: Iterable[str]) -> str:
    """Return a hash that is the same before and after a command is split into words."""
    return text_hash(re.sub(r"""[\s"'\\]""", "", "".join(words)))


def with_unset_kept(
    spec: ServiceSpec, running: Running, cluster_values: Collection[str]
) -> tuple[ServiceSpec, list[str]]:
    """Return a spec from a file with the running values that unset variables would blank, and warnings."""
    spec, warnings = _with_environment(spec, running, cluster_values)
    for had in (each for each in running.inputs or () if not each.missing):
        for key, field in COMMAND_FIELDS.items():
            old, new = (getattr(container_of(each), field) for each in (running.spec, spec))
            if old != new and had.fallbacks.get(key) == command_hash(new or ()):
                spec = with_container(spec, **{field: old})
                warnings.append(
                    f"service {spec.name}: it keeps its {key}, as this client seems to lack the variable "
                    f"{had.name}. Set that, or deploy with `shoal deploy`"
                )
    return spec, warnings


def _with_environment(
    spec: ServiceSpec, running: Running, cluster_values: Collection[str]
) -> tuple[ServiceSpec, list[str]]:
    old, new = environment_of(running.spec), environment_of(spec)
    lacking = set(_lacking(new, running, cluster_values))
    names = sorted(name for name in lacking & old.keys() if old[name] != new.get(name))
    if not names:
        return spec, []
    removal = " ".join(f"--env-rm {name}" for name in names)
    warning = (
        f"service {spec.name}: it keeps its values of {', '.join(names)}, as this client seems to lack the "
        f"variables that `shoal deploy` had. To remove them, run `shoal service update {removal} {spec.name}`"
    )
    return with_variables(spec, running.spec, names), [warning]


def _lacking(entries: dict[str, str], running: Running, cluster_values: Collection[str]) -> Iterator[str]:
    for had in running.inputs or ():
        if had.kind is InputKind.VARIABLE and not had.missing:
            for key, fallback in had.fallbacks.items():
                name = key.removeprefix(ENVIRONMENT)
                value = entries.get(name, "").partition("=")[2]
                if (
                    key not in COMMAND_FIELDS
                    and name in entries
                    and (not value or text_hash(value) == fallback)
                ):
                    yield name
        elif had.kind is InputKind.ENV_FILE:
            for name in had.feeds.keys() - entries.keys():
                # Only Git and the cluster are the same for every client, so only they can show a deletion.
                is_shared = any(each == CLUSTER or each.endswith(f"@{GIT}") for each in had.feeds[name])
                if name in cluster_values or not is_shared:
                    yield name
