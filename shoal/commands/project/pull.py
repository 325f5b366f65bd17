"""`shoal compose pull` has the cluster note the newest images of the project's tags."""

import click

from cluster.api.stacks.pulls import Pulled
from cluster.spec.image_names import tag_name
from shoal.cli.forms import Command, flag
from shoal.cli.output import eprint
from shoal.cli.session import Session, pass_session
from shoal.client.engine.credentials import Credentials
from shoal.client.typed import typed
from shoal.commands import here
from shoal.commands.project.unsupported import no_dry_run, refused
from shoal.compose.project.building import UNBUILT
from shoal.compose.project.merged import with_dependencies
from shoal.stack.images import NEVER


@click.command(cls=Command)
@click.argument("names", metavar="[SERVICE…]", nargs=-1)
@flag("--include-deps", "Also pull the images of the dependencies of SERVICE")
@flag("--ignore-pull-failures", "Exit with 0 even if an image can't be found")
@flag("--ignore-buildable", "Skip the images that are built, as this command always does", expose_value=False)
@flag("-q --quiet", "Print only errors")
@refused("--policy", "leave it out, as `shoal compose up` gets missing images by itself")
@no_dry_run
@pass_session
def pull(
    session: Session, /, names: tuple[str, ...], include_deps: bool, ignore_pull_failures: bool, quiet: bool
) -> int:
    """Look up the newest images of the project's tags. The next `up` or `shoal deploy` takes them.

    No service changes until then.
    """
    project = here.load(session)
    needed = with_dependencies(project, names)
    chosen = names if names and not include_deps else needed
    tags = {
        service.name: "" if "@" in service.image or service.resolve == NEVER else tag_name(service.image)
        for service in project.stack(dict.fromkeys(project.builds, UNBUILT)).services
        if service.name in chosen and service.name not in project.builds
    }
    results = _pull(session, here.stack_name(session), set(tags.values()) - {""})
    for name in chosen:
        result = results.get(tags.get(name, ""))
        if not quiet or (result is not None and result.error):
            eprint(f" {name} {_outcome(result)}")
    return int(any(result.error for result in results.values()) and not ignore_pull_failures)


def _pull(session: Session, stack: str, tags: set[str]) -> dict[str, Pulled]:
    credentials = Credentials.usual()
    wanted = {"Images": {tag: credentials.header(tag) for tag in sorted(tags)}}
    answers = session.engine.post(f"/shoal/stacks/{stack}/pulls", wanted)
    return {result.image: result for result in (typed(each, Pulled) for each in answers)}


def _outcome(result: Pulled | None) -> str:
    if result is None:
        return "Skipped: its image is built, has a digest, or has `pull_policy: never`"
    if result.error:
        return f"Error: {result.image}: {result.error}"
    return f"Pulled: the next deployment uses the newer {result.image}" if result.newer else "Pulled"
