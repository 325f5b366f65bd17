"""`stack deploy` and the library report no inputs, but the record shows which variables they lacked."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from cluster.inputs.findings import listed
from cluster.inputs.history import text_hash
from cluster.inputs.specs import container_of, environment_of, with_container, with_variables
from cluster.objects.stacks.inputs import CLUSTER, ENVIRONMENT, GIT, Input, InputKind
from cluster.spec import ServiceSpec
from cluster.values.stack_label import IMAGE

COMMAND_FIELDS = {"command": "args", "entrypoint": "command"}
"""These keys of a Compose file are these fields of a container."""


def command_hash(words: Iterable[str]) -> str:
    """Return a hash that is the same before and after a command is split into words."""
    return text_hash(re.sub(r"""[\s"'\\]""", "", "".join(words)))


def with_unset_kept(
    spec: ServiceSpec, running: ServiceSpec, inputs: Sequence[Input], cluster_values: Collection[str]
) -> tuple[ServiceSpec, list[str]]:
    """Return a spec from a file with the running values that unset variables would blank, and warnings."""
    spec, warnings = _with_environment(spec, running, inputs, cluster_values)
    for had in (each for each in inputs if not each.missing):
        for key, field in COMMAND_FIELDS.items():
            old, new = (getattr(container_of(each), field) for each in (running, spec))
            if old != new and had.fallbacks.get(key) == command_hash(new or ()):
                spec = with_container(spec, **{field: old})
                warnings.append(
                    f"service {spec.name}: it keeps its {key}, as this client seems to lack the variable "
                    f"{had.name}. Set that, or deploy with `shoal deploy`"
                )
    return spec, [*warnings, *_doubts(spec, running, inputs)]


def _doubts(spec: ServiceSpec, running: ServiceSpec, inputs: Sequence[Input]) -> Iterator[str]:
    """Yield a warning for other changes of what variables have filled. They may as well be meant."""
    changed = [
        (key, had.name)
        for had in inputs
        if had.kind is InputKind.VARIABLE and not (had.missing or had.unused)
        for key in had.feeds
        if _value_at(spec, key) != _value_at(running, key)
    ]
    if changed:
        keys, names = map(listed, zip(*changed, strict=True))
        yield (
            f"service {spec.name}: this changes {keys}, which an earlier deployment filled from {names}. "
            "If one of these variables is not set here, set it and deploy again"
        )


def _value_at(spec: ServiceSpec, key: str) -> object:
    """Return what a key of a Compose file has given a spec; None for the keys that are not compared."""
    container = container_of(spec)
    pairs = {ENVIRONMENT: environment_of(spec), "labels.": container.labels, "deploy.labels.": spec.labels}
    for prefix, values in pairs.items():
        if key.startswith(prefix):
            return (values or {}).get(key.removeprefix(prefix))
    fields = {
        "image": (spec.labels or {}).get(IMAGE),
        "command": container.args,
        "entrypoint": container.command,
        "user": container.user,
        "hostname": container.hostname,
        "volumes": {each.target: each.source for each in spec.task_template.mounts},
        "ports": spec.endpoint_spec and {each.published_port for each in spec.endpoint_spec.ports or ()},
        "deploy.replicas": spec.mode,
        "deploy.resources": spec.task_template.resources,
    }
    return next((value for field, value in fields.items() if key.startswith(field)), None)


def _with_environment(
    spec: ServiceSpec, running: ServiceSpec, inputs: Sequence[Input], cluster_values: Collection[str]
) -> tuple[ServiceSpec, list[str]]:
    old, new = environment_of(running), environment_of(spec)
    lacking = set(_lacking(new, inputs, cluster_values))
    names = sorted(name for name in lacking & old.keys() if old[name] != new.get(name))
    if not names:
        return spec, []
    removal = " ".join(f"--env-rm {name}" for name in names)
    warning = (
        f"service {spec.name}: it keeps its values of {', '.join(names)}, as this client seems to lack the "
        f"variables that `shoal deploy` had. To remove them, run `shoal service update {removal} {spec.name}`"
    )
    return with_variables(spec, running, names), [warning]


def _lacking(
    entries: dict[str, str], inputs: Sequence[Input], cluster_values: Collection[str]
) -> Iterator[str]:
    for had in inputs:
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
