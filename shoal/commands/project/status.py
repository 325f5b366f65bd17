"""`shoal status` shows the project's release, addresses, services and problems on one screen."""

import click
import msgspec

from cluster.api.deployments import PLAIN, SAFE, Release
from cluster.errors import NotFound
from shoal.cli.formats import json_option
from shoal.cli.forms import Command
from shoal.cli.output import ago, parse_time, print_advice, print_json, print_line, print_warnings, table
from shoal.cli.service_state import service_state
from shoal.cli.session import Session, pass_session
from shoal.client.answers import AddressesJson
from shoal.client.engine.requests import Json
from shoal.client.stacks import deployments
from shoal.client.stacks.expiry import expiry_text
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.problems import CONTROLLER_FAILS, of_stack
from shoal.commands import here
from shoal.commands.service_names import services_of
from shoal.commands.services.one_node import one_node_notes
from shoal.deploy.addresses import address_lines, maintenance_text


@click.command(cls=Command)
@here.project_options
@json_option
@pass_session
def status(session: Session, as_json: bool) -> None:
    """Show the release, addresses, services and problems of this folder's project."""
    stack, engine = here.stack_name(session), session.engine
    overview: Json = engine.get("/shoal/overview")
    services = sorted((e for e in overview["Services"] if e["Stack"] == stack), key=lambda e: str(e["Name"]))
    listed = deployments.releases(engine, stack)
    releases = listed.releases
    problems = of_stack(overview.get("ProblemDetails", []), stack)
    has_fault = any(each["Kind"] == CONTROLLER_FAILS and each["Stack"] for each in problems)
    if not services and not has_fault and not (releases and releases[0].active):
        flag = f" -e {session.project.environment}" if session.project.environment else ""
        raise NotFound(f"stack {stack} is not deployed: `shoal deploy{flag}` deploys it")
    addresses: AddressesJson = engine.get(f"/shoal/stacks/{stack}/addresses")
    waits = _waits(engine.get("/tasks", filters=Namespace(stack).filter), services)
    defaults = SAFE if listed.safe else PLAIN
    if as_json:
        print_json(
            {
                "Stack": stack,
                "Release": msgspec.to_builtins(releases[0]) if releases else None,
                "RollbackTo": listed.rollback_to,
                "Defaults": defaults,
                "Expiry": msgspec.to_builtins(listed.expiry),
                "Addresses": addresses["Addresses"],
                "Maintenance": addresses.get("Maintenance"),
                "Services": [each | {"State": service_state(each)} for each in services],
                "Problems": problems,
                "Waits": waits,
            }
        )
        return
    print_line(f"Stack {stack}", *map(_release_line, _shown(releases)))
    print_line(f"Defaults: {defaults}")
    if listed.expiry:
        print_line(expiry_text(listed.expiry))
    if maintenance := addresses.get("Maintenance"):
        print_advice(maintenance_text(stack, maintenance, session.project.environment))
        print_warnings(*maintenance["Warnings"])
    if addresses["Addresses"]:
        print_line("", "Addresses:", *address_lines(addresses["Addresses"]))
    print_line("")
    descope = Namespace(stack).descope
    table(
        ["SERVICE", "STATE", "RESTARTS", "IMAGE"],
        [[descope(e["Name"]), service_state(e), str(e["Restarts"]), e["Image"]] for e in services],
    )
    if notes := one_node_notes(engine, (each["Spec"] for each in services_of(engine, stack).values())):
        print_line("", *notes)
    if waits:
        print_advice("", "Not ready yet:", *(f"  {descope(name)}: {why}" for name, why in waits.items()))
    print_line("", "Problems:" if problems else "No other problems." if waits else "No problems.")
    advised = {each["Key"]: each["Advice"] for each in problems}
    printed = ""
    for each in problems:
        print_advice(f"  {each['Text']}")
        if each["Advice"] not in ("", advised.get(each["PartOf"])) and not printed.endswith(each["Advice"]):
            printed = each["Advice"]
            print_advice(f"    {printed}")


def _waits(tasks: list[Json], services: list[Json]) -> dict[str, str]:
    """Return by service name what one of its new tasks waits for."""
    reasons = {
        task["ServiceID"]: task["Status"]["Err"]
        for task in tasks
        if task["Status"]["State"] in ("ready", "starting")
        and task["DesiredState"] in ("ready", "running")
        and task["Status"].get("Err")
    }
    return {each["Name"]: reasons[each["ID"]] for each in services if each["ID"] in reasons}


def _shown(releases: list[Release]) -> list[Release]:
    """Return the newest release and, if that is not deployed, the last one that was.

    A restore counts even if it has failed, as nothing takes it back.
    """
    deployed = [each for each in releases if each.status == "deployed" or each.backup]
    return releases[:1] + [each for each in deployed[:1] if each is not releases[0]]


def _release_line(release: Release) -> str:
    when = ago(parse_time(release.ended_at or release.created_at)).lower()
    by = f" by {release.user}" if release.user else ""
    commit = f": {release.commit} {release.subject}" if release.commit else ""
    return f"Release {release.number} ({release.status}, {when}{by}){commit}"
