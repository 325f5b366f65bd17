"""Groups the volumes that must be captured together because one container writes to all of them.

Each group is ranked by the kind of database that its volumes contain.
"""

from collections.abc import Collection, Iterable, Mapping

from cluster.volumes.capture import Group, Groups, Rank
from cluster.volumes.databases import EMBEDDED
from worker.model.container import ContainerConfig
from worker.replicated_volumes.capture.holds import processes_of
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.volumes.databases import databases_of


async def groups_on(local: LocalVolumes, wanted: Collection[str]) -> Groups:
    """Return the `wanted` volumes of this node in groups that must be captured together.

    Volumes with synchronous replication are omitted, and so are those that no container mounts writable.
    """
    names = {each for each in wanted if local.driver(each) and not local.is_sync(each)}
    databases: dict[str, str] = {}
    written = []
    for config, state in local.runtime.list():
        written.append(own := names.intersection(_written_by(config)))
        if own and state.running:
            databases |= await blocking(databases_of, config, own, processes_of(local, config.id))
    return Groups(grouped(written, databases))


def grouped(written: Iterable[Collection[str]], databases: Mapping[str, str]) -> tuple[Group, ...]:
    """Return groups of volume names, such that all volumes that one container writes are in the same group.

    `written` has one set of volume names per container. `databases` has the database engine's name by volume.
    A group's `rank` sets the order of capture: first groups with a database server's data, then those with an
    embedded database, then those with only files.
    """
    sets: dict[str, frozenset[str]] = {}
    for own in written:
        joined = frozenset(own).union(*(sets.get(each, ()) for each in own))
        sets.update(dict.fromkeys(joined, joined))

    def rank(name: str) -> Rank:
        return {None: Rank.FILES, EMBEDDED: Rank.EMBEDDED}.get(databases.get(name), Rank.SERVER)

    return tuple(
        Group(names, min(map(rank, names))) for names in sorted({tuple(sorted(e)) for e in sets.values()})
    )


def _written_by(config: ContainerConfig) -> set[str]:
    return {each.volume_name for each in config.mounts if not each.read_only}
