"""Hides the credentials of URLs in what a build shows and stores."""

import re

_CREDENTIALS = re.compile(r"(https?://|(?:ssh|git)://(?=[^/\s@]*:))[^/\s]*@", re.IGNORECASE)


def redacted(text: str) -> str:
    """Return a text with `xxxxx` for the credentials of its URLs. An HTTP user name alone may be a token."""
    return _CREDENTIALS.sub(r"\1xxxxx@", text)
