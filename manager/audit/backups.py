"""The audit log tells changes to the settings of backups, and never a passphrase or a credential."""

from collections.abc import Iterator

from cluster.objects.backup import Backups, BackupSettings
from cluster.values.quantities import duration_text


def backup_changes(old: Backups | None, new: Backups | None) -> Iterator[str]:
    """Describe what a user has changed or asked for; the runs themselves are left out."""
    if new is None:
        if old is not None:
            yield "backups turned off"
        return
    before, after = _open(old.settings) if old else {}, _open(new.settings)
    for name, value in after.items():
        if before.get(name) != value:
            yield f"backup {name}: {before.get(name, 'none')} → {value}"
    if old is not None:
        if old.settings.store != new.settings.store and before["repository"] == after["repository"]:
            yield "backup passphrase or credentials changed"
        if old.paused and not new.paused:
            yield "backups resumed"
        if old.running and not old.running.cancelled:
            runs = (run for run in (new.running, new.last(old.running.kind)) if run and run.cancelled)
            yield from (f"backup run {run.id} cancelled" for run in runs if run.id == old.running.id)
        yield from (
            f"backup run {run.id} ({run.kind}) requested" for run in new.asked if run not in old.asked
        )


def _open(settings: BackupSettings) -> dict[str, str]:
    keep, limits = settings.keep, settings.limits
    counts = f"last {keep.last}, daily {keep.daily}, weekly {keep.weekly}, monthly {keep.monthly}"
    return {
        "repository": settings.store.repository,
        "node": settings.node_id or "the leader",
        "schedule": f"{settings.schedule} ({settings.timezone})",
        "check schedule": settings.check_schedule,
        "retention": "all" if settings.keeps_all else counts,
        "limits": f"part {duration_text(limits.timeout)}, dumps {duration_text(limits.dump_timeout)}, "
        f"dump {limits.dump_size} bytes",
    }
