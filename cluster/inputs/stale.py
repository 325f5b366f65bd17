"""Detects an outdated copy of an untracked file: the copy brings back content that an earlier release had."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from cluster.inputs import specs
from cluster.inputs.gaps import texts_of
from cluster.inputs.history import is_untracked
from cluster.objects.stacks.inputs import ENVIRONMENT, SHELL, Input, InputKind
from cluster.spec import ServiceSpec


class Returning(NamedTuple):
    """The parts of a stack that a deployment would set back to the content of an earlier release.

    `objects` are the affected secrets and configs, and `keys` are the affected Compose keys of each service.
    """

    objects: Collection[str] = ()
    keys: Mapping[str, Collection[str]] = {}

    def fed_by(self, given: Input, wanted: ServiceSpec) -> list[str]:
        """Return the reverted keys and objects that the input `given` fills from a file not tracked by Git.

        The candidates are `self.keys` and `self.objects`. For a bind mount, the files' container paths are
        returned. `wanted` is the new spec of the service that uses `given`.
        """
        if given.kind is InputKind.CONTENT:
            is_local = given.modified or any(map(_has_untracked_file, given.feeds.values()))
            return [given.target] if is_local and given.target in self.objects else []
        local = [key for key, sources in given.feeds.items() if _has_untracked_file(sources)]
        if given.kind is InputKind.BIND:
            files = specs.files_of(wanted)
            return [path for path in local if path in files and specs.object_of(files[path]) in self.objects]
        prefix = ENVIRONMENT if given.kind is InputKind.ENV_FILE else ""
        return [key for key in local if prefix + key in self.keys.get(wanted.name, ()) or key in self.objects]


def returning_keys(wanted: ServiceSpec, last: ServiceSpec, earlier: Sequence[ServiceSpec]) -> set[str]:
    """Return the Compose keys of the text fields that `wanted` sets back to an earlier value.

    Such a field differs from the one in the `last` spec, and equals the one in any of the `earlier` specs.
    """
    changed = texts_of(wanted).items() - texts_of(last).items()
    return {key for spec in earlier if changed for key, _ in changed & texts_of(spec).items()}


def _has_untracked_file(sources: Sequence[str]) -> bool:
    return any(is_untracked(each) and not each.startswith(f"{SHELL}@") for each in sources)
