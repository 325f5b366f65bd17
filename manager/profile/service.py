"""Weighs the evidence about one service. Pure."""

from enum import StrEnum
from functools import cached_property

from cluster.databases.recognition import Recognised, engine_of
from cluster.databases.table import Engine
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.http import http_routes
from cluster.extensions.readiness import exposed_ports, ready_ports
from cluster.extensions.role import ROLE, Role, may_end
from cluster.objects import Service, Task
from cluster.objects.service import Served
from cluster.spec import ServiceSpec
from cluster.states import TaskState
from manager.profile.data import written_data
from manager.profile.groups import Group, group_of, has_cluster_mode
from manager.profile.history import (
    has_command,
    keeps_running,
    last_completion,
    last_served,
    replica_tasks,
    was_released_as_job,
)
from manager.profile.neighbours import callers, stack_specs
from manager.store import View
from manager.task_versions import image_id

_STATED = "its `role` is set"


class DataKind(StrEnum):
    """The kinds of data that a service can have."""

    NONE = "none"
    SHARED = "shared"
    """The service writes only mounts that are declared as shared, so two versions may use them at once."""
    FILES = "files"
    EMBEDDED = "embedded"
    """A node has found a database that is built into the program, such as SQLite."""
    DATABASE = "database"
    """The files are those of a database server."""


def profile(view: View, service: Service, *, is_called: bool | None = None) -> "Profile":
    """Return what a service is taken for. The service need not be stored yet.

    A planner gives `is_called` for a service whose dependents are not in the view yet.
    """
    return Profile(view, service, is_called)


def takes_traffic(spec: ServiceSpec) -> bool:
    """Return whether a service has an HTTP route or a published port."""
    return bool(spec.ports or http_routes(spec))


class Profile:
    """The profile of one service in one view. Each part is worked out when it is first read."""

    def __init__(self, view: View, service: Service, is_called: bool | None) -> None:
        self._view, self._service, self._is_called = view, service, is_called
        self._spec = service.spec
        self.stated_role = ROLE.get(service.spec.labels)

    @property
    def role(self) -> Role:
        """Return the service's role."""
        return self._role[0]

    @property
    def role_reason(self) -> str:
        """Return the evidence for the role, as a clause for users."""
        return self._role[1]

    @cached_property
    def _role(self) -> tuple[Role, str]:
        if reason := self._why_job:
            return Role.JOB, reason
        if self.stated_role is not None:
            return self.stated_role, _STATED
        if self._group is not None:
            return Role.MEMBER, self._group.reason
        if reason := self._why_server():
            return Role.SERVER, reason
        if self.served is not None:
            return Role.WORKER, "it listens on no port"
        return Role.WORKER, "it has no route, port or dependent"

    def _why_server(self) -> str:
        # Files also list workers under `depends_on`, which shows once the service has run.
        is_silent = self.served is not None and not (self.has_listened or self.served.awaited_in_vain)
        if self._why_clients and (takes_traffic(self._spec) or not is_silent):
            return self._why_clients
        if self.engine is not None:
            return "it runs a database server"
        if exposed_ports(self._spec.labels) or ready_ports(self._spec.labels):
            return "its file lists a port"
        return "it was seen to listen" if self.has_listened else ""

    # One-off jobs

    @property
    def is_job(self) -> bool:
        """Return whether the role is that of a one-off job. This is quicker to find out than the role."""
        return bool(self._why_job)

    @cached_property
    def _why_job(self) -> str:
        if self.has_job_mode:
            return "it has a schedule" if SCHEDULE in (self._spec.labels or ()) else "it runs to completion"
        if not self.may_end:
            return ""
        if self.stated_role is Role.JOB:
            return _STATED
        has_ended = self.last_completion or was_released_as_job(self._view, self._service)
        has_ended = has_ended and not keeps_running(self._view, self._service)
        return "it has exited with 0, and is not restarted" if has_ended else ""

    @cached_property
    def may_end(self) -> bool:
        """Return whether an exit with 0 would complete the service. A server that exits has failed."""
        if not may_end(self._spec.task_template):
            return False
        if self.stated_role is not None:
            return self.stated_role is Role.JOB
        return not (takes_traffic(self._spec) or self.engine or self.has_listened)

    @cached_property
    def last_completion(self) -> Task | None:
        """Return the newest task that has exited with 0."""
        return last_completion(self._view, self._service)

    def is_completed_by(self, task: Task) -> bool:
        """Return whether a task has done the work of its slot, so that the slot needs no other."""
        return task.status.state is TaskState.COMPLETE and self.may_end

    @property
    def completed_slots(self) -> set[tuple[int, str]]:
        """Return the keys of the slots whose newest task has completed. A job's mode counts otherwise."""
        if not self.may_end or self.has_job_mode:
            return set()
        newest = {task.slot_key: task for task in reversed(replica_tasks(self._view, self._service))}
        return {
            key
            for key, task in newest.items()
            if self.is_completed_by(task) and task.desired_state < TaskState.REMOVE
        }

    @property
    def has_job_mode(self) -> bool:
        """Return whether the service is a job by its mode, so that nothing had to be inferred."""
        return self._spec.mode.replicated_job is not None or self._spec.mode.global_job is not None

    # Servers

    @property
    def has_clients(self) -> bool:
        """Return whether the files name clients of the service, so that a new task should start first.

        What tasks report does not count here, because the update order is stored with the spec.
        """
        if self.stated_role in (None, Role.MEMBER):
            return bool(self._why_clients)
        return self.stated_role is Role.SERVER

    @cached_property
    def _why_clients(self) -> str:
        if http_routes(self._spec):
            return "it has an HTTP route"
        if self._spec.ports:
            return "it publishes a port"
        return "another service depends on it" if self.is_called else ""

    @cached_property
    def is_called(self) -> bool:
        """Return whether another service depends on this one while it runs."""
        return bool(callers(self._view, self._service)) if self._is_called is None else self._is_called

    @cached_property
    def served(self) -> Served | None:
        """Return where the service's tasks listen, or last did; None if no task has run yet."""
        return last_served(self._view, self._service)

    @property
    def has_listened(self) -> bool:
        """Return whether a node has seen the service listen on a port, or on a socket in a volume."""
        return self.served is not None and bool(self.served.ports or self.served.in_volume)

    @property
    def awaits_image_ports(self) -> bool:
        """Return whether the image's EXPOSE counts for the service. Workers often use a server's image."""
        if self.stated_role is not None:
            return self.stated_role in (Role.SERVER, Role.MEMBER)
        return self.is_called or self.engine is not None or self.role is Role.MEMBER

    @property
    def must_listen(self) -> bool:
        """Return whether the evidence is strong that a first task will open a port.

        A dependent alone is weak evidence if the image has other uses in the stack, because files also list
        workers under `depends_on`.
        """
        if self.role not in (Role.SERVER, Role.MEMBER):
            return False
        labels = self._spec.labels
        is_declared = takes_traffic(self._spec) or exposed_ports(labels) or ready_ports(labels)
        is_known = self.stated_role or self.engine or self.role is Role.MEMBER
        return bool(is_declared or is_known) or not self.borrows_image

    @cached_property
    def borrows_image(self) -> bool:
        """Return whether another service of the stack may be the one that the image was made for."""
        template = self._spec.task_template
        return any(
            has_command(template) or not has_command(other.task_template) or self._listens(other.name)
            for other in stack_specs(self._view, self._service)
            if other.name != self._spec.name
            and image_id(other.task_template.image) == image_id(template.image)
        )

    def _listens(self, name: str) -> bool:
        other = self._view.by_name(Service, name)
        return other is not None and profile(self._view, other).has_listened

    # Members of a group

    @property
    def group(self) -> tuple[str, ...]:
        """Return the sorted full names of the services of a member's group; none for any other role."""
        return self._group.names if self._group is not None and not self.is_job else ()

    @property
    def has_peers(self) -> bool:
        """Return whether the service is a member, and more than numbered names show that it needs others."""
        return self._group is not None and self._group.has_peers and not self.is_job

    @property
    def keeps_address(self) -> bool:
        """Return whether a slot's next task gets the last one's addresses, if those are free."""
        return bool(self.group) or self.needs_its_address

    @property
    def needs_its_address(self) -> bool:
        """Return whether other servers are likely to remember the addresses of the service's tasks."""
        return self.has_peers or has_cluster_mode(self._spec)

    @cached_property
    def _group(self) -> Group | None:
        return group_of(self._view, self._service)

    # Data

    @cached_property
    def written(self) -> set[str]:
        """Return the volumes and folders that the service writes, without those declared as shared."""
        return written_data(self._view, self._service.id, self._spec)

    @cached_property
    def data(self) -> DataKind:
        """Return the kind of the service's data."""
        statuses = [task.status for task in self._view.tasks_of_service(self._service.id)]
        if any(each.databases for each in statuses) or (self.engine is not None and self.written):
            return DataKind.DATABASE
        if any(each.embedded_database for each in statuses):
            return DataKind.EMBEDDED
        if self.written:
            return DataKind.FILES
        shared = written_data(self._view, self._service.id, self._spec, with_shared=True)
        return DataKind.SHARED if shared else DataKind.NONE

    @property
    def engine(self) -> Engine | None:
        """Return the database server that the service runs, if Shoal knows it."""
        return self._recognised.engine if self._recognised else None

    @property
    def engine_reason(self) -> str:
        """Return the evidence for the engine, as a clause for users; "" without an engine."""
        return self._recognised.reason if self._recognised else ""

    @cached_property
    def _recognised(self) -> Recognised | None:
        tasks = self._view.tasks_of_service(self._service.id)
        reported = {name for task in tasks for name in task.status.databases.values()}
        return engine_of(self._spec.task_template, self._spec.labels, reported)
