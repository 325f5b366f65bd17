"""`stack deploy` and the library report no inputs, but the record shows which variables they lacked."""

from collections.abc import Collection, Iterator

from cluster.inputs.history import Running, text_hash
from cluster.inputs.specs import environment_of, with_variables
from cluster.objects.stacks.inputs import CLUSTER, ENVIRONMENT, InputKind
from cluster.spec import ServiceSpec


def with_unset_kept(
    spec: ServiceSpec, running: Running, cluster_values: Collection[str]
) -> tuple[ServiceSpec, list[str]]:
    """Return a spec from a file with the running values of the variables that it lacks, and a warning."""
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
                if name in entries and (not value or text_hash(value) == fallback):
                    yield name
        elif had.kind is InputKind.ENV_FILE:
            from_file = {name for name, sources in had.feeds.items() if CLUSTER not in sources}
            if from_file.isdisjoint(entries):
                yield from from_file
            yield from (name for name in had.feeds.keys() - entries.keys() if name in cluster_values)
