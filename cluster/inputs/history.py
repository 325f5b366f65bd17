"""Reads and updates a stack's history: the stored records of every input that its services have had.

The history is stored until the stack's data is removed.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from cluster.inputs.specs import container_of, files_of, object_of
from cluster.objects.stacks.inputs import CLUSTER, GIT, Input, InputKind, ServiceInputs
from cluster.spec import ServiceSpec

Records = dict[str, ServiceInputs]
"""The recorded inputs of each service, keyed by the service's full name. Removed services are included."""

_FINGERPRINTS = 12


def _identity(given: Input) -> tuple[InputKind, str, str]:
    return given.kind, given.name, given.target


def text_hash(text: str) -> str:
    """Return a short hash of a text: the first 12 hex digits of its SHA-256."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]


def is_untracked(source: str) -> bool:
    """Return whether a value's `source` is private to one checkout: its shell or an untracked file.

    The other sources, Git and the cluster (`shoal env`), are shared by all checkouts.
    """
    return source != CLUSTER and source.rpartition("@")[2] != GIT


def _fingerprint(spec: ServiceSpec) -> str:
    container = container_of(spec)
    files = sorted(map(object_of, files_of(spec).values()))
    parts = (container.image, sorted(container.env or ()), container.command, container.args, files)
    return text_hash(repr(parts))


class History:
    """Looks up what a stack has recorded about its services' inputs.

    `running` has the specs of the stack's present services by name, and `removed` has the last specs of
    removed services. `secret_variables` names the values of `shoal env` that have been used for secrets.
    """

    def __init__(
        self,
        records: Records,
        running: Mapping[str, ServiceSpec],
        removed: Mapping[str, ServiceSpec] | None = None,
        secret_variables: Collection[str] = (),
    ) -> None:
        self.records, self.running = records, running
        self.last_specs = {**(removed or {}), **running}
        self._secret_variables = secret_variables
        self._by_name: dict[tuple[InputKind, str], list[Input]] = {}
        for service in sorted(records, key=lambda name: name not in running):
            for had in records[service].inputs:
                self._by_name.setdefault((had.kind, had.name), []).append(had)

    def _of(self, service: str) -> ServiceInputs:
        return self.records.get(service, ServiceInputs())

    def explains(self, service: str) -> bool:
        """Return whether the recorded inputs still describe a service's current spec.

        They do if the spec's image, variables, command, secrets and configs match a spec that was deployed
        with a report of its inputs. A client that sends no such report, such as `docker`, may have changed
        the service since. For a removed service, return whether it has a record.
        """
        if service not in self.running:
            return service in self.records
        return _fingerprint(self.running[service]) in self._of(service).fingerprints

    def variable_sources(self, name: str) -> set[str]:
        """Return this variable's recorded sources, such as the cluster or a shell, over all services."""
        uses = self._by_name.get((InputKind.VARIABLE, name), ())
        return {source for had in uses for sources in had.feeds.values() for source in sources}

    def has_fed_secret(self, variable: str) -> bool:
        """Return whether a variable has ever supplied the content of a secret."""
        uses = self._by_name.get((InputKind.CONTENT, variable), ())
        return variable in self._secret_variables or any(had.target.startswith("secret:") for had in uses)

    def _is_given_up(self, given: Input) -> bool:
        """Return whether a variable that once had a value is now deployed without one.

        An optional variable that came from the cluster does not count: `shoal env rm` removed it for all
        checkouts.
        """
        sources = self.variable_sources(given.name) if given.missing else set()
        return bool(sources) and not (given.optional and CLUSTER in sources)

    def own(self, service: str, given: Input) -> Input | None:
        """Return the service's own record of the input `given`, or None. Kind, name and target must match."""
        return next((had for had in self._of(service).inputs if _identity(had) == _identity(given)), None)

    def of_file(self, service: str, given: Input, reported: Sequence[Input]) -> Input | None:
        """Return the earlier record of the file or folder `given`, or None if it is new to the stack.

        The first of these that exists is returned:

        1. The service's own record of `given`.
        2. The merged records of the files that `given` replaces, as after a rename. Those files had the same
           target in this service, and are not in `reported`, the service's inputs in this deployment.
        3. Any other record of the same file in the stack.
        """
        if own := self.own(service, given):
            return own
        current = set(map(_identity, reported))
        replaced = [
            had
            for had in self._of(service).inputs
            if (had.kind, had.target) == (given.kind, given.target)
            and not (had.unused or _identity(had) in current)
        ]
        # Env files have no target. An env file that is present lists its own keys, and inherits none.
        if replaced and (given.target or given.missing):
            feeds = {key: sources for had in replaced for key, sources in had.feeds.items()}
            return replace(given, feeds=feeds, deleted=tuple(key for had in replaced for key in had.deleted))
        uses = self._by_name.get((given.kind, given.name))
        return _at_target(min(uses, key=lambda had: had.unused), given.target) if uses else None

    def after(self, inputs: Mapping[str, Sequence[Input]], specs: Mapping[str, ServiceSpec]) -> Records:
        """Return the records to store after a deployment with these `inputs` and resulting `specs`.

        Inputs that a service no longer has stay in its record, marked as unused.
        """
        every_input = (each for listed in inputs.values() for each in listed)
        variables = {_identity(each) for each in every_input if each.kind is InputKind.VARIABLE}
        records = dict(self.records)
        removed = records.keys() - specs.keys()
        for service in sorted(removed | inputs.keys()):
            old, used = self._of(service), inputs.get(service, ())
            superseded = variables.union(map(_identity, used))
            unused = [replace(had, unused=True) for had in old.inputs if _identity(had) not in superseded]
            fingerprints = [_fingerprint(specs[service])] if service in specs else []
            # Earlier specs still have the value of a variable that is given up now.
            if not any(map(self._is_given_up, used)):
                fingerprints += old.fingerprints
            records[service] = ServiceInputs(
                fingerprints=tuple(dict.fromkeys(fingerprints))[:_FINGERPRINTS], inputs=(*used, *unused)
            )
        return {name: record for name, record in records.items() if record.inputs or name in specs}


def _at_target(had: Input, target: str) -> Input:
    """Return the record `had` of a bind mount, rewritten as if the mount's container path were `target`.

    The record's keys, which are the container paths of the mount's files, are moved under `target`. Deleted
    files are left out.
    """
    moved = {key: target + key.removeprefix(had.target) for key in had.feeds if key not in had.deleted}
    return replace(had, feeds={new: had.feeds[old] for old, new in moved.items()}, deleted=())


def stored_form(given: Input) -> Input:
    """Return an input as it is stored: without the fields that describe only the deploying client."""
    return replace(given, place="", readable=(), unavailable=(), absence="")
