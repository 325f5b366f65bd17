"""Asks a manager for the plan of a change, and prints it."""

from collections.abc import Sequence

from cluster.errors import Conflict
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.output import print_json, print_line
from shoal.cli.session import Session
from shoal.client.engine.requests import Engine, Json
from shoal.compose.stack import Stack
from shoal.earlier.compose.risks import FLAG as NEW_READING
from shoal.earlier.new_reading import CAUSE, risks
from shoal.stack.deploy import NEVER, Deployment, Options


def show_stack(session: Session, found: Stack, prune: bool, form: str, resolve: str = NEVER) -> None:
    """Print what deploying the stack would do."""
    options = Options(prune=prune, resolve=NEVER, tell=lambda words: None)
    proposal = stack_proposal(session.engine, found, options, resolve)
    show(session, proposal, form, risks(session.engine, found))


def stack_proposal(engine: Engine, found: Stack, options: Options, resolve: str) -> Json:
    """Return the proposal of a stack's deployment, with the restarts that its changes would cause."""
    proposal = Deployment(engine, found, options).proposal(resolve)
    if any(each.restart for service in found.services for each in service.depends_on.values()):
        _add_restarts(found, proposal, engine.post("/shoal/plan", proposal)["Services"])
    return proposal


def _add_restarts(found: Stack, proposal: Json, planned: Sequence[Json]) -> None:
    """Force an update of each service that has `restart: true` for a dependency that would change."""
    changed = {each["Name"] for each in planned if each["Changes"] or each["Action"] == "remove"}
    for service, spec in zip(found.services, proposal["Services"], strict=True):
        restarting = (each.name for each in service.depends_on.values() if each.restart)
        if changed.intersection(map(found.namespace.scope, restarting)):
            spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
            changed.add(spec["Name"])


def plan_of(engine: Engine, proposal: Json) -> Json:
    """Return the managers' plan of a proposal."""
    answer: Json = engine.post("/shoal/plan", proposal)
    removed = {each["Name"] for each in answer.get("Services", ()) if each["Action"] == "remove"}
    for spec in proposal.get("Services", ()) if removed else ():
        if spec["Name"] in removed and any(mode.endswith("Job") for mode in spec.get("Mode") or ()):
            again = f"{spec['Name']} is created anew as a job, so it runs again even if it has completed."
            answer["Sentences"].append(again)
    return answer


def show(session: Session, proposal: Json, form: str = "table", asked: Sequence[str] = ()) -> None:
    """Print what a proposal would do, in sentences or as JSON. Raises Conflict if it would be refused.

    Args:
        asked: what a deployment would ask about first.
    """
    answer = plan_of(session.engine, proposal)
    if asked:
        last = f"The deployment asks first, or needs {NEW_READING}: {CAUSE}."
        answer |= {"NewReading": list(asked), "Sentences": [*answer["Sentences"], *asked, last]}
    if form == "json":
        print_json(answer)
    else:
        for sentence in answer["Sentences"]:
            print_line(sentence)
    check_volumes(answer, allowed=session.allow_empty_volumes)


def check_volumes(answer: Json, *, allowed: bool) -> None:
    """Raise Conflict if a plan starts a service on an empty volume, unless that is `allowed`."""
    if answer.get("EmptyVolumes") and not allowed:
        names = ", ".join(dict.fromkeys(each["Name"] for each in answer["EmptyVolumes"]))
        raise Conflict(f"this is refused without {FLAG}: {names} would start without the data of a volume")
