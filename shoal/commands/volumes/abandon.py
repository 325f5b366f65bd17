"""`shoal volume abandon` gives up the data that a task waits for."""

import click

from shoal.cli.forms import one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session


@click.command()
@click.argument("sources", metavar="[VOLUME|FOLDER]…", nargs=-1)
@one(
    "--node",
    "The node that has the data. If you name no volume or folder, all data on this node is abandoned",
    default="",
)
@one(
    "--to",
    "The node whose volumes or folders, of the same names, replace the abandoned data. May be the same "
    "node as --node",
    default="",
)
@pass_session
def abandon(session: Session, sources: tuple[str, ...], node: str, to: str) -> None:
    """Abandon local data, so that the tasks that wait for it start without it.

    Abandoning data only stops tasks from waiting for it; nothing is deleted. A task that mounts a host folder
    or a device sees whatever files are at that path on the node where it starts.
    """
    answer = session.engine.post("/shoal/data/abandon", {"Sources": sources, "Node": node, "To": to})
    for each in answer["Abandoned"]:
        print_line(each["Source"])
        outcome = each["Outcome"]
        if to and to in (each["Node"], node):
            eprint(f"{each['Source']} stays on {to} unchanged. Its task {outcome}")
            continue
        eprint(
            f"the copy of {each['Source']} that was last used on {each['Node']} was abandoned, but not "
            f"deleted. Its task {outcome}"
        )
