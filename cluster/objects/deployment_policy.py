"""What each kind of deployment does and may do.

A deployment stores flags that say which command asked for it, and in which state the stack was. This module
is the only place that combines those flags. Other code asks `Deployment.policy`, and reads a stored field
only for its value, such as the id of a backup or the number of a release.
"""

from dataclasses import dataclass
from enum import StrEnum
from functools import cache


class Kind(StrEnum):
    """The command that asked for a deployment."""

    RELEASE = "release"
    """`shoal deploy`"""
    STACK_DEPLOY = "stack deploy"
    """`shoal stack deploy`, which behaves like `docker stack deploy`."""
    ROLLBACK = "rollback"
    """`shoal rollback`, which deploys the specs of an earlier release."""
    RESTORE = "restore"
    """`shoal restore`, which deploys the specs of a backup."""


@dataclass(frozen=True)
class Policy:
    """The rules for one deployment."""

    kind: Kind
    from_files: bool
    """The specs come from the user's files. Otherwise they have run before, and need no canary."""
    names_all_services: bool
    """The request lists the whole stack unless it says `Partial`, so other services count as left out."""
    rolls_back: bool
    """A failure takes the whole stack back to the previous release."""
    pulls_first: bool
    """Nodes pull the new images before any service changes."""
    watches_routes: bool
    """HTTP routes that stop working make the deployment fail."""
    checks_data: bool
    """The plan checks for lost volumes, second writers, changed passwords and changed database images, and
    may take a restore point. A restore replaces the data on purpose, and makes its own checks."""
    runs_jobs: bool
    """Migrations and other one-off jobs run."""
    protects_setup: bool
    """The next deployment must wait while a service initialises its data."""
    gives_way: bool
    """The next deployment supersedes this one, even if the user did not ask for that."""
    stops_at_crash_loop: bool
    """Repeated crashes fail the deployment at once. Docker waits instead."""
    revives_services: bool
    """An unchanged service that lacks tasks is restarted. Docker leaves such a service alone."""
    limits_cron_retries: bool
    """A scheduled job that would be retried for ever gets a limit."""
    keeps_files: bool
    """By default, a restart keeps the files that a container has written outside its volumes."""
    keeps_project_settings: bool
    """Services keep the settings from `shoal deploy` that a Docker stack file cannot express."""

    @property
    def is_rollback(self) -> bool:
        """Return whether a user asked to go back to an earlier release."""
        return self.kind is Kind.ROLLBACK

    @property
    def is_restore(self) -> bool:
        """Return whether the deployment brings a stack back from a backup."""
        return self.kind is Kind.RESTORE


@cache
def policy_for(kind: Kind, *, safe: bool, first: bool, upgrades: bool = False) -> Policy:
    """Return the policy of a kind. `safe`: the stack has the safe defaults. `first`: it has no services.

    A deployment that `upgrades` a database needs its images first and a way back, whatever the defaults.
    """
    rollback, restore, as_docker = kind is Kind.ROLLBACK, kind is Kind.RESTORE, kind is Kind.STACK_DEPLOY
    from_files = not (rollback or restore)
    return Policy(
        kind=kind,
        from_files=from_files,
        names_all_services=not (as_docker or restore),
        rolls_back=upgrades or (safe and not first and not restore),
        pulls_first=upgrades or ((safe or rollback) and not first and not restore),
        watches_routes=safe and not restore,
        checks_data=not restore,
        runs_jobs=not rollback,
        protects_setup=safe and first and not restore,
        gives_way=restore,
        stops_at_crash_loop=not as_docker,
        revives_services=not as_docker,
        limits_cron_retries=safe and from_files,
        keeps_files=safe and from_files,
        keeps_project_settings=safe and as_docker,
    )
