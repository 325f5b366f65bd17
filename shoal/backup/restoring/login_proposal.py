"""A proposal gets its logins from a comparison of the backups' states with the present one."""

from msgspec.structs import replace

from cluster.objects import Service
from cluster.objects.formats import RESTORES_INTO
from manager.backup.rehearsal import Definitions
from manager.store import View
from manager.store.format import allows
from shoal.backup.restoring.logins.plan import own_logins, restored_uses, with_logins
from shoal.backup.restoring.logins.servers import server_of
from shoal.backup.restoring.proposal import Proposal
from shoal.backup.restoring.source import Source


async def propose_logins(
    source: Source, proposal: Proposal, definitions: Definitions | None = None, present: View | None = None
) -> None:
    """Add the logins of services that get their own data back. Raises ShoalError.

    A stack's restore brings `definitions`. That of a cluster brings the state that will be the `present` one.
    """
    restore, saved = proposal.restore, dict[str, View]()
    for backup in filter(None, dict.fromkeys([restore.backup, *(step.backup for step in restore.steps)])):
        if (state := await source.readable_state(await source.manifest(backup))) is not None:
            saved[backup] = state
    uses = (
        use for each in saved.values() for _, use in restored_uses(restore.steps, each, each.all(Service))
    )
    if not any(map(server_of, uses)):
        return
    if present is None:
        present = await source.present_state()
    if not allows(present, RESTORES_INTO):  # an earlier format can't store the step, so the warning stays
        return
    services = {each.spec.name: each for each in present.all(Service)}
    for spec in (each.spec for each in definitions.wanted.services) if definitions else ():
        services[spec.name] = replace(services.get(spec.name) or Service(id=spec.name, spec=spec), spec=spec)
    proposal.logins = own_logins(restore, saved, present, services.values())
    proposal.restore = with_logins(restore, proposal.logins, services.values())
