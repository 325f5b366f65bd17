"""Keeps a service from losing values when a client such as `docker stack deploy` has a variable unset.

Such a client does not report which variables it has used. But the stack's history says which fields each
variable has filled. Comparing those fields in the former and the new spec shows whether a variable was unset.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.inputs.fields import items_at, reads_as, value_at, with_value
from cluster.inputs.gaps import (
    TEXT_KEYS,
    differs_only_at,
    new_gaps,
    shows_value,
    shrinks_unexplained,
    texts_of,
)
from cluster.inputs.specs import environment_of, with_field
from cluster.objects.stacks.inputs import CLUSTER, ENVIRONMENT, GIT, Gap, Input, InputKind
from cluster.spec import ServiceSpec
from cluster.values.stack_label import ALLOW_UNSET_LABEL


class _Loss(NamedTuple):
    """A field `key` that loses the value of `variable`.

    `gaps` locate the variable within the field's text. If `gaps` is empty, the whole field is affected.
    """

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
    suspected: Sequence[_Loss] = (),
) -> tuple[ServiceSpec, list[str]]:
    """Return (spec, warnings), where fields whose variables seem unset have their `former` values again.

    `inputs` are the variables and files that the service is recorded to use. `kept_values` names the
    variables stored with `shoal env`. `runs` says whether the service still exists with the former spec.
    `suspected` are further fields whose variables are to be treated as unset.

    Raises InvalidArgument if a former value cannot be copied, as when the field has other changes too, or the
    service does not exist any more.
    """
    if allowed := given_up(spec):
        labels = {name: value for name, value in (spec.labels or {}).items() if name != ALLOW_UNSET_LABEL}
        spec = replace(spec, labels=labels)
    old, new = texts_of(former), texts_of(spec)
    found = [*suspected, *_lost_values(old, new, inputs, runs=runs)]
    found += _lost_settings(former, spec, inputs)
    found += _lost_lines(environment_of(former).keys() - environment_of(spec).keys(), inputs, kept_values)
    if not (losses := [each for each in found if each.variable not in allowed]):
        return spec, []
    keys, names = sorted({each.key for each in losses}), sorted({each.variable for each in losses})
    advice = (
        f"{_remedy(losses)} and deploy again, or use `shoal deploy`. If you mean the value that was sent, "
        f"write `{ALLOW_UNSET_LABEL}: {','.join([*allowed, *names])}` under the service's `deploy.labels`"
    )
    reason = f"because these variables seem to be unset on this client: {', '.join(names)}. {advice}"
    for key in keys:
        if runs and not key.startswith(TEXT_KEYS):
            spec = with_value(spec, key, value_at(former, key))
            continue
        gaps = [gap for each in losses if each.key == key for gap in each.gaps]
        can_keep = runs and key in old and (not gaps or differs_only_at(gaps, old[key], new[key]))
        if not can_keep or (completed := with_field(spec, former, key)) is None:
            raise InvalidArgument(f"service {spec.name} would lose values in {', '.join(keys)}, {reason}")
        spec = completed
    return spec, [f"service {spec.name} keeps its {', '.join(keys)}, {reason}"]


def given_up(spec: ServiceSpec) -> list[str]:
    """Return the variables that the user allows to be unset. They are listed in a label of the spec."""
    return (spec.labels or {}).get(ALLOW_UNSET_LABEL, "").replace(",", " ").split()


def doubt_warnings(
    spec: ServiceSpec, former: ServiceSpec, inputs: Sequence[Input], allowed: Collection[str]
) -> list[str]:
    """Return one warning if fields that were filled from variables lose part of their content, or else [].

    A variable may be unset, but the user may also have changed its value or edited the field. These cases can
    look the same, so the change is not refused. The variables in `allowed` are ignored.
    """
    if not (doubts := _doubts(spec, former, inputs, allowed)):
        return []
    keys, names = sorted({each.key for each in doubts}), sorted({each.variable for each in doubts})
    return [
        f"service {spec.name} changes its {', '.join(keys)}, which had values from {', '.join(names)}. This "
        "client does not report its variables: if one was not set, export it and deploy again, or use "
        "`shoal deploy`"
    ]


def suspected_losses(spec: ServiceSpec, former: ServiceSpec, inputs: Sequence[Input]) -> list[_Loss]:
    """Return the fields in which a variable's former value is gone, and no new value is evident.

    Normally such a field only causes a warning (`doubt_warnings`). If the client would not display warnings,
    the caller passes the result to `with_unset_kept`, which treats the variables as unset.
    """
    old, new = texts_of(former), texts_of(spec)

    def has_value(doubt: _Loss) -> bool:
        if doubt.key not in old:
            return _has_new_setting(spec, former, doubt)
        before, after = old[doubt.key], new.get(doubt.key, "")
        return before != after and shows_value(doubt.gaps, before, after)

    return [each for each in _doubts(spec, former, inputs, ()) if not has_value(each)]


def _doubts(
    spec: ServiceSpec, former: ServiceSpec, inputs: Sequence[Input], allowed: Collection[str]
) -> list[_Loss]:
    old, new = texts_of(former), texts_of(spec)
    env_files = (had for had in inputs if had.kind is InputKind.ENV_FILE and not had.unused)
    from_env_files = [ENVIRONMENT + name for had in env_files for name in had.feeds]

    def loses_content(key: str) -> bool:
        if key in old and key not in ("ports", "volumes"):  # their texts leave out the options
            return bool(Counter(old[key].split()) - Counter(new.get(key, "").split()))
        return not set(items_at(former, key)) <= set(items_at(spec, key))

    doubts = []
    for had in (each for each in _set_variables(inputs) if each.name not in allowed):
        # A variable in the path of an env file decides about all that the file gives.
        keys = [*had.feeds, *(from_env_files if "env_file" in had.feeds else ())]
        doubts += [_Loss(had.name, key, had.gaps.get(key, ())) for key in keys if loses_content(key)]
    return doubts


def _has_new_setting(spec: ServiceSpec, former: ServiceSpec, doubt: _Loss) -> bool:
    """Return whether a non-text field has a new value or new items, a sign that its variable is set."""
    value, before = value_at(spec, doubt.key), value_at(former, doubt.key)
    if not (isinstance(value, list) and isinstance(before, list)):
        return bool(value)  # `_lost_settings` finds a default
    unset = [[], *(_words(gap.default) for gap in doubt.gaps)]
    added = [item for item in value if item not in before]
    return bool(added) and all(isinstance(item, str) and _words(item) not in unset for item in added)


def _words(item: str) -> list[str]:
    """Return a list item's words in upper case and sorted, to compare a spec's item with a Compose file's.

    A spec orders the parts of an extra host differently, and prefixes capabilities with `CAP_`.
    """
    return sorted(re.findall(r"\w+", item.upper().removeprefix("CAP_")))


def _set_variables(inputs: Sequence[Input]) -> Iterator[Input]:
    return (had for had in inputs if had.kind is InputKind.VARIABLE and not (had.missing or had.unused))


def _lost_settings(former: ServiceSpec, spec: ServiceSpec, inputs: Sequence[Input]) -> Iterator[_Loss]:
    """Yield a loss for each setting, such as a memory limit, that falls back to its variable's default."""
    for had in _set_variables(inputs):
        for key, gaps in had.gaps.items():
            if key.startswith(TEXT_KEYS) or value_at(former, key) in (None, value_at(spec, key)):
                continue
            if any(reads_as(spec, key, gap.default) for gap in gaps):
                yield _Loss(had.name, key)


def _lost_values(
    old: Mapping[str, str], new: Mapping[str, str], inputs: Sequence[Input], *, runs: bool
) -> Iterator[_Loss]:
    for had in (each for each in inputs if not each.missing):
        for key in had.gaps.keys() & new.keys():
            if had.unused and runs and key in old:
                continue  # the running text does not use the variable any more
            change = (had.gaps[key], old.get(key, ""), new[key])
            if (gaps := new_gaps(*change)) or shrinks_unexplained(*change):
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
