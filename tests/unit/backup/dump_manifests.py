"""Manifests of backups that hold only dumps."""

from manager.backup.manifest import DumpPart, Manifest, Stored

NOTHING = Stored("", 0, "")


def backup(id, *dumped, failed=()):
    dumps = tuple(DumpPart(service=name, stack="shop", stored=NOTHING) for name in dumped)
    return Manifest(id=id, cluster_id="c", time=0, state=NOTHING, dumps=dumps, failed=failed)
