"""With `--take-over`, a project whose folder was renamed gets back the name under which it is deployed.

Commands derive a stack's name without asking the cluster, so the name goes into the project's files.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from cluster.api.stacks.checkout import TAKE_OVER, Checkout, NameSource, Purpose
from cluster.errors import InvalidArgument
from shoal.cli.session import Session
from shoal.commands import here
from shoal.compose.project.discovery import Discovered, discover
from shoal.compose.project.stack_name import documents, name_in, readable_variables
from shoal.compose.project.variables import substitute
from shoal.compose.syntax.node import Remarks
from shoal.deploy.checkout import naming, ownership


def take_former_name(session: Session, show: Callable[[str], None], *, dry_run: bool) -> None:
    """Let this command, and unless `dry_run` all later ones, mean the former stacks. Raises ShoalError."""
    if here.name_source(session) is not NameSource.FOLDER:
        return
    stack, discovered = here.own_name(session), _discovered(session)
    checkout = completed(session, ownership.checkout_of(discovered.folder, stack, here.environment(session)))
    _, verdict = ownership.judged(session.engine, stack, discovered.folder, checkout, Purpose.DEPLOY)
    if not (name := verdict.former_name):
        return
    change = f'`name: "{name}"` into {naming.file_for_name(discovered)}'
    if dry_run:
        session.project.former_name = name
        show(f"{TAKE_OVER} would write {change}, as this project is deployed under that name.")
    else:
        naming.write_name(discovered, name, lambda: name_in(_discovered(session)))
        show(
            f"Wrote {change}, as this project is deployed under that name. "
            "Commit the file so that other checkouts use the same name."
        )


def completed(session: Session, checkout: Checkout) -> Checkout:
    """Add the facts by which the managers recognize a renamed project. Raises InvalidArgument."""
    checkout = here.with_services(session, checkout)
    services = checkout.services or _written_images(_discovered(session))
    return replace(checkout, services=services, name_source=here.name_source(session))


def _written_images(discovered: Discovered) -> dict[str, str]:
    """Return the images by service, of files that don't load without the former stack's values."""
    images: dict[str, str] = {}
    for root in (root for path in discovered.files for root in documents(path)):
        for name, service in root.items.get("services", root.of(None)).items.items():
            images.setdefault(name, "")
            if "image" in service.items and "build" not in service.items:
                images[name] = str(service.items["image"].value)
                with suppress(InvalidArgument):
                    images[name] = substitute(images[name], discovered.variables, lambda unset: None)
    return images


def _discovered(session: Session) -> Discovered:
    chosen = session.project
    return discover(Path.cwd(), chosen.files, chosen.env_files, os.environ, Remarks(), readable_variables)
