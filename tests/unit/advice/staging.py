"""The tests of restore plans deploy the shop and its staging, and copy between them."""

import pytest
from msgspec.structs import replace

from cluster.api.restore import IntoRequest
from cluster.errors import Conflict
from cluster.values.stack_label import STACK
from manager.backup.manifest import DumpPart, Manifest, Stored, VolumePart
from manager.restores.planning.into_checks import check_mapping
from manager.restores.planning.into_mapping import DataMapping
from manager.restores.planning.stack_data import StackData
from tests.unit.advice.shop import DEPLOY, FILE, succeeds
from tests.unit.deployments.command_line import Shell

STORED = Stored("snapshot", 1, "digest")
STAGING = "shop-staging"
ASKED = IntoRequest(into=STAGING)


async def deploy(shoal: Shell, stack: str, services: str, volumes: str = "data: {}", flags: str = "") -> None:
    FILE.write_text(f"name: shop\nservices: {{{services}}}\nvolumes: {{{volumes}}}\n")
    await succeeds(shoal, f"{DEPLOY} -p {stack} {flags}")
    await shoal.live.run(15)


def mapped(shoal: Shell, *names: str, source: str = "shop", target: str = STAGING) -> DataMapping:
    """Return the mapping of a backup in which these volumes were replicated, and db has a dump."""
    view = shoal.live.view
    part = VolumePart(name="", kind="replicated", driver="shoal", node="far", time=1, stored=STORED)
    part = replace(part, stack=source, labels={STACK: source}, options={"copies": "2"})
    backup = Manifest(
        id="b1",
        cluster_id=view.cluster().id,
        time=1,
        state=STORED,
        volumes=tuple(replace(part, name=name) for name in names),
        dumps=(DumpPart(service=f"{source}_db", stored=STORED, stack=source),),
    )
    return DataMapping([backup], StackData(view, source), StackData(view, target))


def refusal(mapping: DataMapping) -> Conflict:
    with pytest.raises(Conflict) as raised:
        check_mapping(mapping, [], ASKED)
    return raised.value
