"""`shoal canary` lists, promotes and aborts canary deployments."""

import click

from cluster.extensions.canary import ALL, CANARY
from cluster.extensions.registry import changed_options
from cluster.spec import ServiceSpec
from cluster.spec.differences import differences
from cluster.spec.stored_form import with_defaults
from cluster.template import Record
from cluster.values.cluster_images import short
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group, one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, empty_volumes_option, pass_session
from shoal.client.answers import ServiceJson
from shoal.client.api import write_service
from shoal.client.engine.requests import Json
from shoal.client.task_ends import is_retired, newest_tasks
from shoal.client.typed import typed
from shoal.commands.service_names import named_service
from shoal.commands.services.service import roll_back

_COLUMNS = Columns.of("Name State Since Canary Promoted LastGood OnTrial Changes Message", Name="SERVICE")


@click.group(cls=Group)
def canary() -> None:
    """List, promote and abort canaries.

    A canary runs a service's new image or settings in a few tasks, while the other tasks keep running the
    last revision that was deployed successfully.
    """


@canary.command(name="ls")
@format_option
@pass_session
def list_releases(session: Session, form: str) -> None:
    """List each service's canary or latest rolling update.

    To see why an update is waiting, run `shoal service explain SERVICE`.
    """
    services = session.engine.get("/services")
    updated = [
        each for each in services if (each.get("UpdateStatus") or {}).get("State") or each.get("Rollout")
    ]
    updated.sort(key=_since, reverse=True)
    show_list(form, _COLUMNS, [_row(each, _message(session, each)) for each in updated], updated)


def _since(service: Json) -> str:
    """Return when the service's last update or rollback completed, or else when it began."""
    status = service.get("UpdateStatus") or {}
    return str(status.get("CompletedAt") or status.get("StartedAt", ""))


def _row(service: Json, message: str) -> Record:
    status, rollout = service.get("UpdateStatus") or {}, service.get("Rollout") or {}
    return Record(
        {
            "Name": service["Spec"]["Name"],
            "State": status.get("State", "pending"),
            "Since": _since(service)[:19].replace("T", " "),
            "Canary": (service["Spec"].get("Labels") or {}).get(CANARY, ""),
            "Promoted": rollout.get("Promoted", ""),
            "LastGood": _version(rollout.get("LastGood")),
            "OnTrial": _version(rollout.get("OnTrial")),
            "Changes": ",".join(_changes(service)),
            "Message": message,
        }
    )


def _changes(service: Json) -> list[str]:
    """Return the short names of the fields and options in which the spec differs from the previous one."""
    if not service.get("PreviousSpec"):
        return []
    old, new = (with_defaults(typed(service[key], ServiceSpec)) for key in ("PreviousSpec", "Spec"))
    options, names = changed_options(old.labels, new.labels), []
    for each in differences(old, new):
        names += options if options and each.path == "Labels" else [each.path.rpartition(".")[2]]
    return list(dict.fromkeys(names))


def _message(session: Session, service: ServiceJson) -> str:
    """Return the update's message; during a trial, how the new version's tasks are doing."""
    status = service.get("UpdateStatus") or {}
    if status.get("State") != "updating" or not service.get("Rollout"):
        return ": ".join(filter(None, (status.get("Message"), status.get("Cause"))))
    tasks = session.engine.get("/tasks", filters={"service": [service["ID"]], "_up-to-date": ["true"]})
    live = [task for task in newest_tasks(service, tasks).values() if not is_retired(task)]
    running = sum(task["Status"]["State"] == "running" for task in live)
    text = f"{running} of {len(live)} new tasks running"
    if failed := [task for task in tasks if task["Status"]["State"] in ("failed", "rejected")]:
        last = max(failed, key=lambda task: task.get("CreatedAt", ""))["Status"]
        return f"{text}, {len(failed)} failed: {' '.join((last.get('Err') or last['State']).split())}"
    return f"{text}, none failed"


def _version(version: Json | None) -> str:
    """Return a version's image by its tag, or with a short digest if it has none, as cluster images do."""
    image = version["Image"] if version else ""
    name = image.partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else short(image)


def _ask(session: Session, service: Json, verb: str, body: Json | None = None) -> None:
    path = f"/shoal/services/{service['ID']}/{verb}"
    write_service(session.engine, path, body, "", session.allow_empty_volumes, {})


@canary.command()
@click.argument("name", metavar="SERVICE")
@one("--to", "Number or percentage of tasks to update: 5 or 50%", default=ALL, show_default=True)
@pass_session
def promote(session: Session, name: str, to: str) -> None:
    """Promote the canary of SERVICE: update more of its tasks to the new revision."""
    service = named_service(session, name)
    _ask(session, service, "promote", {"To": to})
    print_line(name)


@canary.command()
@click.argument("name", metavar="SERVICE")
@empty_volumes_option
@pass_session
def abort(session: Session, name: str) -> None:
    """Abort the update of SERVICE, and roll all its tasks back to the last good revision."""
    service = named_service(session, name)
    state = (service.get("UpdateStatus") or {}).get("State", "")
    if service.get("Rollout"):
        _ask(session, service, "abort")
        print_line(name)
    elif state in ("rollback_started", "rollback_completed"):
        eprint(f"service {name} is rolled back already: there is nothing to abort")
        print_line(name)
    else:
        if state == "completed":
            eprint(
                f"warning: the update of {name} has completed, so this rolls it back to the previous revision"
            )
        roll_back(session, service["Spec"]["Name"], detach=True, quiet=True)
