"""Keeps a user's URL as it was typed: aiohttp normalises a string, which breaks signatures."""

from string import punctuation
from urllib.parse import quote, urlsplit

from aiohttp import InvalidURL
from yarl import URL


def as_typed(text: str) -> URL:
    """Return the URL with its path and query unchanged, except that spaces, control characters and non-ASCII
    are percent-encoded. Raises InvalidURL, as aiohttp does for a string."""
    try:
        url, parts = URL(text), urlsplit(text)
        if not url.raw_host:
            return url
        target = quote(parts.path + (f"?{parts.query}" if parts.query else ""), safe=punctuation)
        return URL(f"{url.with_path('')}{target}", encoded=True)
    except ValueError as error:
        raise InvalidURL(text) from error
