"""Fetches a remote build context: a Git repository, an archive or a lone Dockerfile."""

import asyncio
from collections.abc import Mapping
from pathlib import Path

from cluster.values.git_url import KEEP_GIT_DIR, is_git
from worker.build.sources import context
from worker.build.sources.fetching import Fetcher


async def fetch(url: str, place: Path, arguments: Mapping[str, str] | None = None) -> Path:
    """Fetch a context below the empty directory `place`, and return its path. The build's `arguments` may ask
    to keep `.git`. Raises ShoalError, OSError."""
    keep_git = (arguments or {}).get(KEEP_GIT_DIR, "").lower() in ("1", "t", "true")
    fetched = await Fetcher().fetch(url, place, keep_git=keep_git)
    path = fetched.folder / fetched.name
    return path if is_git(url) else await asyncio.to_thread(context.unpack_file, path)
