"""Makes a restored database accept the password that its service has after the restore.

A database stores its users in its files, so restored data still expects the password from the time of the
backup. For a database server that Shoal knows, a step sets the present password. Any other changed credential
causes a warning.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.databases.table import Logins
from cluster.extensions.depends_on import depends_on
from cluster.objects import Service
from cluster.objects.restore import NO_FILES, LoginChange, Restore, RestoreStep, StepKind
from manager.backup.rehearsal import settings_of
from manager.deployments.passwords.variables import variables_of
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.replicated import replicas
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.stack_data import Use, server_of, uses_of
from manager.store import View
from manager.store.tables import stack_of


class Login(NamedTuple):
    """A mismatch between the credentials in a database's restored data and in its `service`'s variables.

    `old` has the variables that the data was created with, and `differing` names those that have changed
    since. `slots` are the numbers of the affected replicas.
    """

    server: Logins
    service: Service
    differing: tuple[str, ...]
    old: Mapping[str, str]
    slots: tuple[int, ...]

    @property
    def old_names(self) -> dict[str, str]:
        """Return {variable: value} for the user name and the database name that the restored data has."""
        return {name: self.old.get(name, "") for name in self.server.names}

    @property
    def renames(self) -> bool:
        """Return whether the user name or the database name differs, and not only a password."""
        return any(name in self.server.names for name in self.differing)

    @property
    def can_be_set(self) -> bool:
        """Return whether Shoal can change the login in the restored data.

        Each kind of database has a script for that. A script that works on a stopped server
        (`server.offline`) can change only passwords, not the user name or the database name. The other
        scripts need a running server, so the result is False for a service that is stopped or scaled to zero.
        """
        if self.server.offline:
            return not self.renames
        is_scaled_to_zero = self.service.spec.mode.replicated is not None and not replicas(self.service)
        return not (self.service.stopped or is_scaled_to_zero)


def propose_logins(proposal: Proposal, saved: Saved, present: View) -> None:
    """Add steps to a proposal that change the passwords in restored databases to the present ones.

    Also store digests of the backup's other credentials in `proposal.settings`. The user is later warned
    about each of those credentials that has changed since the backup.
    """
    restore, services = proposal.restore, proposal.services(present)
    logins = own_logins(restore, saved.states, present, services)
    proposal.restore = with_logins(restore, logins, services)
    if (state := saved.states.get(restore.backup)) is not None:
        proposal.settings = settings_to_compare(restore, state, logins)


def login_of(use: Use, old: Mapping[str, str], new: Mapping[str, str], *, from_dump: bool) -> Login | None:
    """Return the mismatch between the `old` login variables of a database's data and the `new` ones.

    `use` is the database's mount of that data. `from_dump` says whether the data is restored by loading a
    dump. Return None if the variables match, or if Shoal has no way to change this server's login.
    """
    server = engine.logins if (engine := server_of(use)) else None
    if server is None or (server.offline and from_dump):  # a server can't stay stopped and load a dump
        return None
    # Images read a password only to set up an empty volume, so a removed variable means no new password.
    compared = (*server.names, *(name for name in server.passwords if new.get(name)))
    differing = tuple(name for name in compared if old.get(name, "") != new.get(name, ""))
    return Login(server, use.service, differing, old, (use.place.replica,)) if differing else None


def by_service(logins: Iterable[Login | None]) -> dict[str, Login]:
    """Return {service name: login}, merging the logins of a service's replicas into one with all their slots.

    None entries are skipped.
    """
    merged: dict[str, Login] = {}
    for login in filter(None, logins):
        first = merged.get(login.service.spec.name, login)
        merged[login.service.spec.name] = first._replace(slots=tuple(sorted({*first.slots, *login.slots})))
    return merged


def restored_uses(
    steps: Sequence[RestoreStep], view: View, services: Iterable[Service]
) -> Iterator[tuple[RestoreStep, Use]]:
    """Yield (step, mount) for each writable mount of the `services` whose data one of the `steps` restores.

    A step that writes a volume is matched by the volume's name, so it is found even if the service was
    renamed. A step that prepares for loading a dump is matched by the service's name.
    """
    volumes = {step.name: step for step in steps if step.kind is StepKind.VOLUME and not step.target}
    dumps = {step.name: step for step in steps if step.kind is StepKind.EMPTY}
    for service in services:
        for use in uses_of(view, service, service.spec.name):
            if use.data.written and (step := volumes.get(use.name) or dumps.get(service.spec.name)):
                yield step, use


def own_logins(
    restore: Restore, saved: Mapping[str, View], present: View, services: Iterable[Service]
) -> list[Login]:
    """Return the password changes to make in restored databases, for a restore without `--into`.

    `saved` has the backups' states by backup id. `services` are as they will be after the restore. A database
    whose user name or database name has changed too is left out.
    """
    made_with = {
        use.name: variables_of(use.service, state)
        for backup, state in saved.items()
        for step, use in restored_uses(restore.steps, state, state.all(Service))
        if step.backup == backup and server_of(use)
    }
    logins = []
    for step, use in restored_uses(restore.steps, present, services) if made_with else ():
        if use.name in made_with:
            new = variables_of(use.service, present, *saved.values())  # a restore creates missing secrets
            from_dump = step.kind is StepKind.EMPTY or step.source == NO_FILES
            logins.append(login_of(use, made_with[use.name], new, from_dump=from_dump))
    # Other clients may still need the earlier user or database, so only `--into` renames those.
    return [each for each in by_service(logins).values() if each.can_be_set and not each.renames]


def with_logins(restore: Restore, logins: Collection[Login], services: Collection[Service]) -> Restore:
    """Return the restore with steps that give each restored database its service's present login.

    A database's likely clients start only after its step. They are the jobs in the database's stack, and the
    services there that the restore stops anyway.

    A service does not wait if a login change or the loading of a dump needs it to run. Neither do that
    service's dependencies.
    """
    loaders = [step.name for step in restore.steps if step.kind is StepKind.EMPTY]
    others = not_needed_by([*loaders, *(each.service.spec.name for each in logins)], services)
    held, steps = restore.held, list(restore.steps)
    for login in logins:
        name, stack = login.service.spec.name, stack_of(login.service)
        clients = (each for each in others if stack and stack_of(each) == stack)
        waiting = [each.spec.name for each in clients if each.spec.name in held or is_job(each)]
        change = LoginChange(
            folder=login.server.folder,
            variables=login.differing,
            old_names=tuple(login.old_names.values()),
            slots=login.slots,
        )
        step = RestoreStep(kind=StepKind.LOGIN, name=name, backup=restore.backup, login=change)
        if login.server.offline:  # this step precedes those that need running services
            position = sum(not each.needs_services for each in steps)
            steps.insert(position, replace(step, services=(name, *waiting)))
        else:
            steps.append(replace(step, services=tuple(waiting)))
    return replace(restore, steps=tuple(steps))


def not_needed_by(names: Iterable[str], services: Iterable[Service]) -> list[Service]:
    """Return the `services` other than the named ones and their direct and indirect dependencies."""
    others, needed = {each.spec.name: each for each in services}, list(names)
    while needed:
        if service := others.pop(needed.pop(), None):
            for each in depends_on(service.spec.labels):
                needed += (f"{stack_of(service)}_{each.name}", each.name)
    return [others[name] for name in sorted(others)]


def login_lines(restore: Restore) -> Iterator[str]:
    """Yield a line for the user about each database login that the restore has yet to set."""
    for step in restore.steps:
        if step.login and not step.done:
            variables = ", ".join(step.login.variables)
            yield f"the current {variables} of service {step.name} will be set in the restored data"


def settings_to_compare(restore: Restore, saved: View, logins: Sequence[Login]) -> dict[str, dict[str, str]]:
    """Return {service: {setting: digest}} for the backup's credentials that restored data may depend on.

    A setting is a secret or a login variable. The caller compares the digests with the present values, to
    warn of changes. The result covers the services that use restored data, and the other services of their
    stacks.

    An old password that one of the `logins` replaces needs no warning, and is left out. It is still included
    for a service that has restored data but no entry in `logins`, because that data may contain the password.
    """
    services = {each.spec.name: each for each in saved.all(Service)}
    data = [step for step in restore.steps if step.kind in (StepKind.VOLUME, StepKind.EMPTY)]
    users = {name: services[name] for step in data for name in step.services if name in services}
    for step, use in restored_uses(data, saved, services.values()):
        for name in step.services:  # a renamed service is compared with the one that wrote its volume
            users.setdefault(name, use.service)
    stacks = {stack_of(each) for each in users.values()} - {""}
    clients = {name: each for name, each in services.items() if stack_of(each) in stacks}
    replaced = [each.old[name] for each in logins for name in each.differing if each.old.get(name)]
    other_programs = users.keys() - {each.service.spec.name for each in logins}
    return {
        name: settings_of(saved, service, () if name in other_programs else replaced)
        for name, service in (clients | users).items()
    }
