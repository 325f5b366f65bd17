"""One rule says who may see what a task holds: its secrets and configs, and a one-off's arguments. Pure.

Whoever runs a command in a task can read them, and so may whoever reads what it prints. Every way to either
asks `obstacles`. The task's own spec counts, as its service may have changed since it began. A registry login
is no obstacle: it never enters a task.
"""

from collections.abc import Iterable, Iterator
from enum import Enum, auto

from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.objects import Config, Network, Secret, Task
from cluster.objects.user import team_stacks
from cluster.protocol.one_offs import HIDDEN, may_watch, without_values
from cluster.rbac import Caller, UserRole, has_prefix
from cluster.spec import ContainerSpec, ServiceSpec
from manager.audit.previous_specs import specified
from manager.rbac.allowed import needs_of
from manager.rbac.needs import Need
from manager.rbac.visible import is_shared, may_see
from manager.store import View
from manager.store.tables import stack_of

WITHHELD = "the task's output is hidden, because the task uses a secret or config that you may not see"
"""This stands in the place of a quote."""


class Way(Enum):
    """These are the ways to what a task holds."""

    READ = auto()
    """The caller reads what the task prints."""
    ENTER = auto()
    """The caller acts in the task, and so also gets its networks and its power over the node."""


def obstacles(view: View, caller: Caller, task: Task, way: Way) -> list[Need]:
    """Return what the task has that bars the caller from this way. `view` is the whole state."""
    if caller.may(UserRole.ADMIN):
        return []
    needs = list(_unseen_payloads(view, task.spec.container_spec or ContainerSpec(), caller.stacks))
    if task.one_off is not None and not may_watch(caller, task.one_off.user):
        needs.append(Need("the command of another user's one-off"))
    if way is Way.ENTER:
        names = (each.target for each in task.spec.networks or ())
        needs += unseen(
            (view.get(Network, each) or view.by_name(Network, each) for each in names), caller.stacks
        )
        spec = ServiceSpec(name=task.service_name, labels=task.service_labels, task_template=task.spec)
        needs += (need for need in needs_of(view, spec) if need.power and not need.met_by(caller))
    return needs


def refusal(view: View, caller: Caller, task: Task, way: Way) -> str:
    """Return the sentence that refuses the caller this way into the task; "" if it is open."""
    if not (needs := obstacles(view, caller, task, way)):
        return ""
    verb = "enter" if way is Way.ENTER else "read the output of"
    takes = "an admin" if any(need.role is UserRole.ADMIN for need in needs) else "a user of all stacks"
    return f"{caller.name} may not {verb} task {task.name}: it has {listed(needs)}, which takes {takes}"


def require(view: View, caller: Caller, task: Task, way: Way) -> None:
    """Raise Forbidden unless this way into the task is open to the caller."""
    if sentence := refusal(view, caller, task, way):
        raise Forbidden(sentence)


def listed(needs: Iterable[Need]) -> str:
    """Join the descriptions of needs, each once."""
    return " and ".join(dict.fromkeys(need.what for need in needs))


def shown_to(view: View, caller: Caller, task: Task) -> Task:
    """Return a task without the quote, arguments and values that the caller may not read."""
    status, container = task.status, task.spec.container_spec
    if not (status.quote or task.one_off) or not obstacles(view, caller, task, Way.READ):
        return task
    if task.one_off is None or container is None:
        return replace(task, status=replace(status, quote=WITHHELD))
    if status.error and status.state.terminal:  # the runtime's error quotes the command
        status = replace(status, error=HIDDEN, quote="")
    container = replace(container, command=None, args=[HIDDEN], env=without_values(container.env or ()))
    return replace(task, status=status, spec=replace(task.spec, container_spec=container))


def team_of(view: View, task: Task) -> Caller:
    """Return the least trusted user who may change the task's service, and who reads its releases."""
    cluster, stack = view.cluster(), stack_of(task)
    is_teams = cluster is not None and stack in team_stacks(cluster.users)
    return Caller(role=UserRole.DEPLOYER, stacks=(stack,) if is_teams else ())


def unseen(objects: Iterable[Network | Secret | Config | None], stacks: tuple[str, ...]) -> Iterator[Need]:
    """Yield a need for each of these objects that a user of the stacks does not see."""
    for obj in objects if stacks else ():
        if obj is not None and not may_see(obj, stacks):
            what = f"a {obj.kind} that is neither its stack's nor shared"
            yield Need(what, UserRole.DEPLOYER, value=obj.spec.name)


def _unseen_payloads(view: View, container: ContainerSpec, stacks: tuple[str, ...]) -> Iterator[Need]:
    if not stacks:
        return
    for secret in container.secrets or ():
        yield from _unseen_payload(view, Secret, secret.secret_id, secret.secret_name, stacks)
    for config in container.configs or ():
        yield from _unseen_payload(view, Config, config.config_id, config.config_name, stacks)


def _unseen_payload(
    view: View, kind: type[Secret | Config], id: str, name: str, stacks: tuple[str, ...]
) -> Iterator[Need]:
    """A task outlasts its secrets. A removed one is judged by what the audit log says it was. Failing that,
    it is judged by its name, but not by a successor that a team could have made."""
    if (payload := view.get(kind, id)) is not None:
        yield from unseen((payload,), stacks)
    elif (removal := view.removal_of(id)) and removal.object_kind == kind.kind and removal.before:
        yield from unseen((kind(id=id, spec=specified(removal)),), stacks)
    elif (successor := view.by_name(kind, name)) is not None and not may_see(successor, stacks):
        yield from unseen((successor,), stacks)
    elif not (successor and is_shared(successor)) and not has_prefix(name, stacks):
        yield Need(f"a removed {kind.kind} that may not have been its stack's", UserRole.DEPLOYER, value=name)
