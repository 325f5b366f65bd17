"""Keeps a restore from giving a PostgreSQL server the files of a major version that it cannot read.

Deployments follow the same rule (`major_versions.cannot_read`). No node can look into a backup, so the saved
files' version is taken from the tag of the image that ran on them.
"""

from collections.abc import Iterator
from typing import NamedTuple

from cluster.databases.dumps import load_command
from cluster.databases.recognition import major_version
from cluster.databases.table import POSTGRES
from cluster.errors import Conflict
from cluster.objects import Service
from cluster.objects.restore import RestoreStep, StepKind
from manager.backup.manifest import Manifest, VolumePart
from manager.deployments.judging.major_versions import FLAG, cannot_read, running_versions
from manager.deployments.passwords.variables import container_of
from manager.profile.service import profile
from manager.restores.planning.into_mapping import Copy, DataMapping
from manager.restores.planning.logins import restored_uses
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.stack_data import Use, server_of
from manager.store import View
from manager.store.tables import stack_of


class Mismatch(NamedTuple):
    """A difference in PostgreSQL's major version between saved files and the server that would get them.

    `text` is the message. `is_certain` is False if the server might be able to read the files after all.
    """

    text: str
    is_certain: bool
    is_reader_newer: bool


def mismatch(wrote: Use, saved: View, reads: Use, present: View) -> Mismatch | None:
    """Return the difference in PostgreSQL's major version between a backup's files and their next server.

    `wrote` is the volume mount of the service that wrote the files, in the backup's state `saved`. `reads` is
    the mount of the service that will get the files, in the state `present`. Return None if the versions are
    equal or unknown, if either service is not PostgreSQL, or if `reads` is a read-only mount.
    """
    engines = profile(saved, wrote.service).engine, profile(present, reads.service).engine
    if engines != (POSTGRES, POSTGRES) or server_of(wrote) is not POSTGRES or not reads.data.written:
        return None
    container = container_of(reads.service)
    ran = running_versions(saved, wrote.service.id)
    old = max(ran, key=float, default="") or major_version(POSTGRES, container_of(wrote.service).image)
    new = major_version(POSTGRES, container.image)
    if not old or not new or old == new:
        return None
    # A server that should have run and did not may have had the wrong image already.
    is_certain = bool(ran or wrote.service.stopped) and cannot_read(container, new, old)
    text = (
        f"service {reads.service.spec.name} runs PostgreSQL {new}, which "
        f"{'cannot' if is_certain else 'may be unable to'} read the backup's files of version {old} in "
        f"volume {wrote.name}"
    )
    return Mismatch(text, is_certain, float(new) > float(old))


def check_own_files(proposal: Proposal, saved: Saved, present: View) -> None:
    """Check that each PostgreSQL server, as it will be after the restore, can read its restored volume.

    A certain mismatch of versions adds an obstacle to the proposal, and a possible one adds a warning.
    """
    steps = [step for step in proposal.restore.steps if step.kind is StepKind.VOLUME]
    writers = {
        use.name: use
        for backup, state in saved.states.items()
        for step, use in restored_uses(steps, state, state.all(Service))
        if step.backup == backup and server_of(use) is POSTGRES
    }
    for step, reads in restored_uses(steps, present, proposal.services(present)) if writers else ():
        wrote = writers.get(reads.name)
        if wrote is None or not (found := mismatch(wrote, saved.states[step.backup], reads, present)):
            continue
        if found.is_certain:
            ways = _remedies(step, saved.manifests[step.backup], wrote.service, reads.service, found)
            proposal.obstacles.append(Conflict(". ".join([found.text, *ways])))
        else:
            proposal.warnings.append(found.text)


def _remedies(
    step: RestoreStep, backup: Manifest, wrote: Service, reads: Service, found: Mismatch
) -> list[str]:
    if stack := stack_of(wrote):
        way = (
            "To bring the files back together with their image, and the rest of the stack, run `shoal "
            f"restore stack {stack} --backup {backup.id}`"
        )
        way += f". Then `shoal deploy {FLAG}` upgrades them" if found.is_reader_newer else ""
    else:
        way = f"To use the files, first give the service {_image_and_path(wrote, step.name)}"
    ways = [way]
    has_dump = any(each.service == wrote.spec.name for each in backup.dumps)
    if has_dump and found.is_reader_newer and load_command(reads.spec):
        ways.append(
            f"To load the backup's dump instead, run `shoal backup dump {backup.id} {wrote.spec.name} FILE` "
            f"and `shoal backup load {reads.spec.name} FILE`"
        )
    has_namesakes = sum(each.name == step.name for each in backup.volumes) > 1
    node = f" --from-node {step.host}" if has_namesakes else ""
    beside = f"shoal restore volume {step.name} --backup {backup.id}{node} --as {step.name}-{backup.id}"
    return [*ways, f"To get the files in a new volume, run `{beside}`"]


def mismatches_of_copies(mapping: DataMapping) -> Iterator[tuple[Copy, Mismatch]]:
    """For a restore with `--into`, yield the volumes whose PostgreSQL version differs from the target's.

    Each item is (the planned copy of the volume, the mismatch). If the target certainly cannot read the files
    (`is_certain`), the mismatch's text includes advice.
    """
    source, target = mapping.source, mapping.target
    for copy in (each for each in mapping.copies if isinstance(each.part, VolumePart)):
        if not (found := mismatch(copy.source, source.view, copy.target, target.view)):
            continue
        settings = _image_and_path(copy.source.service, copy.source.name)
        settings += f" under services.{copy.target.place.service}"
        if found.is_reader_newer:  # a deployment would refuse the old image on the target's present files
            advice = (
                f"To rehearse the upgrade, remove {target.stack} and its data with `shoal stack rm --volumes "
                f"{target.stack}`, and deploy it with {settings}. Then copy the data, and deploy the new "
                f"version with {FLAG}"
            )
        else:
            advice = f"First deploy {target.stack} with {FLAG}, and with {settings}"
        yield copy, found._replace(text=f"{found.text}. {advice}") if found.is_certain else found


def _image_and_path(wrote: Service, volume: str) -> str:
    """Return advice that names the image and the mount path with which saved files were written.

    The path matters because the image of PostgreSQL 18 keeps its data at a different path.
    """
    container = container_of(wrote)
    paths = (f" and the volume at {each.target}" for each in container.mounts or () if each.source == volume)
    return f"`image: {container.image.partition('@')[0]}`{next(paths, '')}"
