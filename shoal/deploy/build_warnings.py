"""Warn of builds that take confidential files, and of built images without a second copy."""

import os
from collections.abc import Collection, Iterator
from pathlib import Path

from shoal.client.answers import ImageJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import nodes_by_id
from shoal.deploy.context import IGNORE, Listing


def taken_secrets(services: str, listing: Listing, private: Collection[Path]) -> Iterator[str]:
    """Yield a warning for each listed file that is one of the `private` ones, or is named `.env`."""
    folder = os.path.realpath(listing.folder)
    known = {os.path.realpath(each) for each in (*private, listing.folder / ".env")}
    for entry in listing.entries:
        path = os.path.normpath(os.path.join(folder, entry.path))
        if entry.kind == "file" and (path in known or os.path.basename(path) == ".env"):
            yield (
                f"the build of {services} takes {entry.path}, an env file or a secret's source, so whoever "
                f"gets the image may read it: add it to {IGNORE} in {listing.folder}"
            )


def missing_copies(engine: Engine, references: Collection[str]) -> list[str]:
    """Return the managers' warnings about these images' copies; a cluster of one node gets none."""
    images: list[ImageJson] = engine.get("/shoal/images")
    problems = [each["Problem"] for each in images if each["Reference"] in references and each["Problem"]]
    return problems if problems and len(nodes_by_id(engine)) > 1 else []
