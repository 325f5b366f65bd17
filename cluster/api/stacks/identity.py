"""One rule says whether a stack, with its services, kept values and left data, is a checkout's. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.api.stacks import marks
from cluster.api.stacks.checkout import TAKE_OVER, Checkout, NameSource, Purpose, Verdict
from cluster.objects.stacks.project import ProjectIdentity

_PRODUCTION = ("", "production", "prod")
"""These environments run as the stack that has the project's own name."""
_MAX_NAMED = 8


@dataclass(frozen=True)
class Holding:
    """A stack holds this for its project. `running` has the images by service."""

    name: str
    project: ProjectIdentity
    environment: str
    running: Mapping[str, str]
    has_values: bool

    @property
    def services(self) -> Mapping[str, str]:
        """Return the services that run, or else those that have left data."""
        return self.running or self.project.removed_services or {}

    @property
    def is_empty(self) -> bool:
        """Tell whether there is nothing that another project could damage or read."""
        # `docker stack rm` notes no services. The stack is then remembered only while something remains.
        may_have_data = bool(self.project.origin) and self.project.removed_services is None
        return not (self.services or self.has_values or may_have_data)


Holdings = Mapping[str, Holding]


def judge(checkout: Checkout, purpose: Purpose, stack: Holding, others: Holdings) -> Verdict:
    """Decide whether a checkout may act on a stack. `others` are the other stacks that its user may use."""
    if purpose is Purpose.DEPLOY:
        return _judge_deployment(checkout, stack, others)
    name = stack.name
    naming = (
        f"To act on that stack anyway, name it explicitly: `shoal compose -p {name} …`, or `--project-name "
        f"{name}`"
    )
    if foreign := _foreign(checkout, stack, others):
        options = f"{_environment_option(checkout)} {TAKE_OVER}"
        moved = f"If this project has moved or was renamed, run `shoal deploy{options}` once"
        return Verdict(objections=[f"{foreign}. Nothing was done. {naming}. {moved}"])
    if purpose is not Purpose.READ_VALUES and stack.services:
        if stack.environment and not checkout.environment:
            objection = f"stack {name} belongs to environment {stack.environment}: add -e {stack.environment}"
            return Verdict(objections=[objection], needs_environment=True)
        if conflict := environment_conflict(checkout.project, checkout.environment, name, stack.environment):
            return Verdict(objections=[conflict])
    proven = _is_proven(checkout, stack)
    if purpose is Purpose.DELETE_DATA:
        return Verdict(objections=[] if proven else _deletion_doubts(checkout, stack), settled=proven)
    return Verdict(settled=proven or not stack.services or purpose is Purpose.READ_VALUES)


def _environment_option(checkout: Checkout) -> str:
    """Return the -e for an advised command. A pattern is not deployed: its values go with production."""
    name = "production" if checkout.environment.endswith("*") else checkout.environment
    return f" -e {name}" if name else ""


def _judge_deployment(checkout: Checkout, stack: Holding, others: Holdings) -> Verdict:
    warnings = []
    if twins := _twins(checkout, stack, others):
        if checkout.name_source is NameSource.FOLDER:
            return _judge_renamed(stack, twins)
        warnings.append(_twin_advice(stack, twins))
    if checkout.take_over:
        taken = [stack.name] if _is_foreign(checkout, stack) else []
        taken += sorted(relatives(checkout, stack, others))
        note = f"{TAKE_OVER} transfers these stacks to this project, with their variables and volumes: "
        return Verdict(notes=[note + ", ".join(taken)] if taken else [], warnings=warnings)
    objections = list(_misplaced_values(checkout, stack, others))
    if foreign := _foreign(checkout, stack, others):
        objections.append(
            f"{foreign}. If this checkout is out of date, pull first. If this project has moved or was "
            f"renamed, use {TAKE_OVER} to keep the stack's variables and volumes. If it is a different "
            "project, set a different `name` in its Compose file"
        )
    settled = not objections and _is_proven(checkout, stack)
    return Verdict(objections=objections, flag=TAKE_OVER, settled=settled, warnings=warnings)


def _judge_renamed(stack: Holding, twins: list[Holding]) -> Verdict:
    """Refuse the name of a renamed folder. Among several former names, only the user can choose."""
    advice = f"{_twin_advice(stack, twins)}. To create a second, empty stack, write a new name there"
    former_name, flag = "", ""
    if len(twins) == 1:
        former_name, flag = _project_name(twins[0]), TAKE_OVER
        advice += f". {TAKE_OVER} writes the name {former_name} for you"
    return Verdict(objections=[advice], flag=flag, former_name=former_name)


def _twin_advice(stack: Holding, twins: list[Holding]) -> str:
    named = twins[:_MAX_NAMED]
    ways = (
        (f"To keep using stack {each.name}, write `name: {_project_name(each)}` at the top of the file")
        for each in named
    )
    return (
        f"this project is deployed as stack {' and '.join(each.name for each in named)}, and stack "
        f"{stack.name} would start without its data and variables. {'. '.join(ways)}"
    )


def _project_name(stack: Holding) -> str:
    is_production = stack.environment in _PRODUCTION
    return stack.name if is_production else stack.name.removesuffix(f"-{stack.environment}")


def _evidence(checkout: Checkout) -> tuple[str, ...]:
    return (*checkout.marks, *checkout.former_marks)


def _is_proven(checkout: Checkout, stack: Holding) -> bool:
    return marks.is_proven(_evidence(checkout), stack.project.marks)


def _is_foreign(checkout: Checkout, stack: Holding) -> bool:
    ours = _evidence(checkout)
    return not stack.is_empty and (
        marks.is_another_repository(ours, stack.project.marks)
        or marks.is_another(
            ours, stack.project.marks, checkout.services, stack.services, named=checkout.named
        )
    )


def _used(checkout: Checkout, stack: Holding, others: Holdings) -> list[Holding]:
    """Return the stack, and for a preview the one that has its shared values."""
    return [stack, others[checkout.shared]] if checkout.shared in others else [stack]


def _foreign(checkout: Checkout, stack: Holding, others: Holdings) -> str:
    """Describe what the checkout would use of another project; "" if nothing."""
    used = _used(checkout, stack, others)
    return "; ".join(_described(each) for each in used if _is_foreign(checkout, each))


def _described(stack: Holding) -> str:
    start = f"stack {stack.name} seems to belong to another project"
    if not stack.services and stack.project.origin:
        return f"{start}: it has no services now, but was deployed from {stack.project.origin}"
    if not stack.services:
        return (
            f"{start}: its variables were set from another repository, or from another folder of this "
            "repository"
        )
    source = f", deployed from {stack.project.origin}" if stack.project.origin else ""
    holds = "the services" if stack.running else "leftovers of the removed services"
    return f"{start}{source}, with {holds} {', '.join(sorted(stack.services)[:_MAX_NAMED])}"


def environment_conflict(project: str, ours: str, stack: str, stored: str) -> str:
    """Return why a stack that runs as the environment `stored` must not get the values of `ours`; or ""."""
    if stored and stored != ours:
        values = f"the variables of environment {ours}" if ours else "different variables"
        return (
            f"stack {stack} belongs to environment {stored}, but would be deployed with {values}. Deploy it "
            f"with -e {stored}"
        )
    if not stored and stack == project and ours not in _PRODUCTION:
        return (
            f"stack {stack} is the project's main stack, but would be deployed with the variables of "
            f"environment {ours}. Use a separate stack for that environment"
        )
    return ""


def _misplaced_values(checkout: Checkout, stack: Holding, others: Holdings) -> Iterator[str]:
    """Yield an objection for each way in which the stack would get another environment's values."""
    conflict = environment_conflict(checkout.project, checkout.environment, stack.name, stack.environment)
    if conflict and stack.services:
        yield conflict
    for file in checkout.env_files:
        environment = file.removeprefix(".env.")
        other = others.get(f"{stack.name}-{environment}")
        if environment != file and other is not None and other.environment == environment:
            yield (
                f"{file} contains the variables of environment {environment}, which would be applied to "
                f"stack {stack.name}. Deploy with -e {environment} instead of --env-file"
            )


def _deletion_doubts(checkout: Checkout, stack: Holding) -> list[str]:
    """Return objections to deleting data. This requires proof of ownership, because it cannot be undone."""
    if stack.project.origin:
        doubt = f"stack {stack.name} was deployed from {stack.project.origin}"
    elif checkout.undeclared_volumes:
        doubt = (
            f"stack {stack.name} has data that these files don't declare: "
            f"{', '.join(checkout.undeclared_volumes)}. Another project of this name may have left it"
        )
    else:
        return []
    command = f"shoal compose{_environment_option(checkout)} -p {stack.name} down --volumes"
    return [
        f"{doubt}, so nothing was deleted. To delete its data anyway, name the stack explicitly: `{command}`"
    ]


def _twins(checkout: Checkout, stack: Holding, others: Holdings) -> list[Holding]:
    """Return the stacks as which a project runs already, if its folder or its files give it a new name."""
    runs_here = bool(stack.services) and not _is_foreign(checkout, stack)
    if runs_here or checkout.name_source is NameSource.USER:
        return []
    twins = [each for each in others.values() if _is_twin(checkout, each)]
    return sorted(twins, key=lambda each: (not each.running, each.name))


def _is_twin(checkout: Checkout, other: Holding) -> bool:
    environments = {checkout.environment, other.environment}
    if not other.services or not (len(environments) == 1 or environments.issubset(_PRODUCTION)):
        return False
    if checkout.services and checkout.services.keys().isdisjoint(other.services):
        return False  # one folder may hold the files of several stacks
    shared = marks.shared_kinds(_evidence(checkout), other.project.marks)
    if marks.FOLDER in shared and checkout.name_source is NameSource.FOLDER:
        return False  # the folder has kept its name, so the user chose that of the other stack
    is_renamed = marks.INODE in shared and marks.are_alike(checkout.services, other.services, named=True)
    return is_renamed or _is_proven(checkout, other)


def claimed(checkout: Checkout, stack: Holding) -> ProjectIdentity:
    """Return a stack's identity once an admitted checkout has deployed it."""
    changes_hands = (checkout.take_over or stack.is_empty) and not _is_proven(checkout, stack)
    # Another project may come to live where this one was before it moved.
    outdated = set(checkout.former_marks) - set(checkout.marks)
    kept = [] if changes_hands else [each for each in stack.project.marks if each not in outdated]
    new = tuple(marks.merged(checkout.marks, kept))
    if (
        set(new) == set(stack.project.marks) and stack.project.origin
    ):  # clones that take turns cause no writes
        return replace(stack.project, origin=stack.project.origin, removed_services=None)
    project = replace(stack.project, marks=new, origin=checkout.origin, removed_services=None)
    return (
        replace(project, taken_from=stack.project.marks) if changes_hands and checkout.take_over else project
    )


def relatives(checkout: Checkout, stack: Holding, others: Holdings) -> list[str]:
    """Return the project's other environments and shared values that have yet to learn where it has moved."""
    lasting = set(_lasting_marks(checkout))
    # Only news is passed on. Otherwise a former owner would get back in through a stack that still knows it.
    former = [
        each.project.marks
        for each in _used(checkout, stack, others)
        if checkout.take_over or (_is_proven(checkout, each) and not lasting.issubset(each.project.marks))
    ]
    if checkout.take_over:
        former.append(stack.project.taken_from)
    return [
        each.name
        for each in others.values()
        if each.environment or each.name == checkout.project or not each.services
        if not lasting.issubset(each.project.marks)
        and any(marks.is_proven(own, each.project.marks) for own in former)
    ]


def introduced(checkout: Checkout, relative: ProjectIdentity) -> ProjectIdentity:
    """Return the identity of one of `relatives` with the checkout's marks. It keeps its own, too: a preview
    of the branch that moves a project must not lock the main branch out of production."""
    return replace(relative, marks=tuple(marks.joined(_lasting_marks(checkout), relative.marks)))


def _lasting_marks(checkout: Checkout) -> list[str]:
    """A folder is passed on only on request, since each job of a CI may have a new one."""
    of_repository = [each for each in checkout.marks if marks.kind_of(each) in marks.OF_REPOSITORY]
    return of_repository or (list(checkout.marks) if checkout.take_over else [])
