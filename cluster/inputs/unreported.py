"""`stack deploy` and the library report no inputs, but the record shows which values their specs lose."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.inputs.gaps import differs_only_at, opened, shrinks_unexplained, texts_of
from cluster.inputs.specs import environment_of, with_field
from cluster.objects.stacks.inputs import CLUSTER, ENVIRONMENT, GIT, Gap, Input, InputKind
from cluster.spec import ServiceSpec
from cluster.values.stack_label import ALLOW_UNSET_LABEL


class _Loss(NamedTuple):
    """A key loses a variable's value: at these gaps, or as a whole if the place is not known."""

    variable: str
    key: str
    gaps: Sequence[Gap] = ()
    env_file: str = ""


def with_unset_kept(
    spec: ServiceSpec,
    former: ServiceSpec,
    inputs: Sequence[Input],
    kept_values: Collection[str],
    *,
    runs: bool,
) -> tuple[ServiceSpec, list[str]]:
    """Return a spec from a file with the `former` fields that would lose a variable's value, and warnings.

    Raises InvalidArgument if such a field has other changes too, or the former spec no longer `runs`.
    """
    labels = dict(spec.labels or {})
    allowed = labels.pop(ALLOW_UNSET_LABEL, "").replace(",", " ").split()
    spec = replace(spec, labels=labels) if allowed else spec
    old, new = texts_of(former), texts_of(spec)
    found = list(_lost_values(old, new, inputs, runs=runs))
    found += _lost_lines(environment_of(former).keys() - environment_of(spec).keys(), inputs, kept_values)
    if not (losses := [each for each in found if each.variable not in allowed]):
        return spec, []
    keys, names = sorted({each.key for each in losses}), sorted({each.variable for each in losses})
    advice = (
        f"{_remedy(losses)} and deploy again, or use `shoal deploy`. If you mean the empty or default "
        f"value, write `{ALLOW_UNSET_LABEL}: {','.join([*allowed, *names])}` under the service's "
        "`deploy.labels`"
    )
    reason = f"as this client seems to lack {', '.join(names)}. {advice}"
    for key in keys:
        gaps = [gap for each in losses if each.key == key for gap in each.gaps]
        can_keep = runs and key in old and (not gaps or differs_only_at(gaps, old[key], new[key]))
        if not can_keep or (completed := with_field(spec, former, key)) is None:
            raise InvalidArgument(f"service {spec.name} would lose values in {', '.join(keys)}, {reason}")
        spec = completed
    return spec, [f"service {spec.name} keeps its {', '.join(keys)}, {reason}"]


def _lost_values(
    old: Mapping[str, str], new: Mapping[str, str], inputs: Sequence[Input], *, runs: bool
) -> Iterator[_Loss]:
    for had in (each for each in inputs if not each.missing):
        for key in had.gaps.keys() & new.keys():
            if had.unused and runs and key in old:
                continue  # the running text does not use the variable any more
            change = (had.gaps[key], old.get(key, ""), new[key])
            if (gaps := opened(*change)) or shrinks_unexplained(*change):
                yield _Loss(had.name, key, gaps)


def _lost_lines(gone: set[str], inputs: Sequence[Input], kept_values: Collection[str]) -> Iterator[_Loss]:
    for had in (each for each in inputs if each.kind is InputKind.ENV_FILE):
        for name in gone.intersection(had.feeds):
            # Only Git and the cluster are the same for every client, so only they can show a deletion.
            is_shared = any(each == CLUSTER or each.endswith(f"@{GIT}") for each in had.feeds[name])
            if name in kept_values or not is_shared:
                yield _Loss(name, ENVIRONMENT + name, env_file=had.name)


def _remedy(losses: Sequence[_Loss]) -> str:
    exports = sorted({f"{each.variable}=VALUE" for each in losses if not each.env_file})
    steps = [f"run `export {' '.join(exports)}`"] if exports else []
    steps += sorted({f"add {each.variable} to {each.env_file}" for each in losses if each.env_file})
    return f"To supply that, {', '.join(steps)}"
