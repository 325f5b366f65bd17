"""A builder of OCI bundles for tests."""

from pathlib import Path
from typing import Any

import msgspec

from worker.model.container import ContainerConfig
from worker.runtime import bundle
from worker.runtime.security import capabilities
from worker.runtime.users import User

HOST = bundle.Host(
    machine="x86_64",
    unified_cgroups=True,
    capabilities=frozenset(capabilities.ALL),
    swap_accounting=True,
    init=None,
)
SOURCES = bundle.Sources(
    Path("/r"), Path("/e/hostname"), Path("/e/hosts"), Path("/e/resolv.conf"), Path("/f")
)


def build(host: bundle.Host = HOST, user: User = User(uid=0, gid=0), **fields: Any) -> dict[str, Any]:  # noqa: B008
    known = {"id": "ab" * 32, "args": ("run",), "layers": (Path("/l"),), "netns": Path("/run/netns/x")}
    return msgspec.json.decode(
        bundle.build(ContainerConfig(**(known | fields)), user, host, SOURCES, "/shoal/x")
    )
