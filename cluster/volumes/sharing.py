"""Every refusal of a second writer says in the same words how to list data as shared. Pure."""

import json
import re
import shlex
from collections.abc import Iterable

from cluster.extensions.storage.data import SHARED
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values.stack_label import STACK
from cluster.volumes.task_data import Data

_PLAIN_IN_YAML = re.compile(r"/[\w./-]*")


def named(data: Iterable[Data]) -> str:
    """Return the names of all this data, for a sentence."""
    return " and ".join(dict.fromkeys(map(str, data)))


def shared_label(spec: ServiceSpec, data: Iterable[Data]) -> str:
    """Return the label that lists this data beside what the service shares already, quoted for a shell."""
    return shlex.quote(f"{SHARED.label}={','.join(_mounts(spec, data))}")


def how_to_share(spec: ServiceSpec, data: Iterable[Data]) -> str:
    """Say what to write, and where, so that the service shares this data too."""
    stack = (spec.labels or {}).get(STACK)
    if stack:
        items = (each if _PLAIN_IN_YAML.fullmatch(each) else json.dumps(each) for each in _mounts(spec, data))
        line = f"x-shoal: {{{SHARED.compose_key}: [{', '.join(items)}]}}"
        name = spec.name.removeprefix(f"{stack}_")
        advice = f"write `{line}` in the Compose file, directly under service {name}"
        if SHARED.get(spec.labels):
            advice += ", replacing the current list"
    else:
        advice = f"add the label {shared_label(spec, data)}"
    if SHARED.label in ((spec.task_template.container_spec or ContainerSpec()).labels or ()):
        advice += (
            f". {SHARED.label} has no effect under `labels`, which sets container labels rather than "
            "service labels"
        )
    return advice


def place_in_file(spec: ServiceSpec) -> str:
    """Return the path of a service in its Compose file; "" if it is of no stack."""
    stack = (spec.labels or {}).get(STACK)
    return f"services.{spec.name.removeprefix(f'{stack}_')}" if stack else ""


def _mounts(spec: ServiceSpec, data: Iterable[Data]) -> list[str]:
    added = (each.mount.target if each.mount else each.source for each in data)
    return sorted({*(SHARED.get(spec.labels) or ()), *added})
