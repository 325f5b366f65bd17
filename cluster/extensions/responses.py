"""These options of an HTTP route shape its responses: headers, compression and error pages.

A page's label holds the HTML itself, so the page is part of every release and backup that has the service.
"""

import re
from functools import partial

from cluster.errors import InvalidArgument
from cluster.extensions.options import Form, Option
from cluster.extensions.parsers import boolean
from cluster.values import text_file

MAX_HEADERS = 50
MAX_HEADER_BYTES = 8 << 10
MAX_PAGE_BYTES = 192 << 10
ERROR_STATUSES = (502, 503, 504)

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}")
_FRAMING = re.compile(
    r"content-(length|encoding|range)|transfer-encoding|(proxy-)?connection|keep-alive|upgrade|te|trailer"
)


def is_off(text: str) -> bool:
    """Return whether a value cancels an option."""
    return text.strip().lower() == "off"


def names_file(text: str) -> bool:
    """Return whether the value of a page's flag or Compose key is a path, and not the page itself."""
    return "<" not in text and not is_off(text)


def page_text(text: str) -> str:
    """Return the label's value for a page's flag or Compose key. Raises InvalidArgument."""
    if not names_file(text):
        return text
    if "<" not in (page := text_file.read(text, MAX_PAGE_BYTES)):
        raise InvalidArgument(f"{text} has no HTML")
    return page


def _page(text: str) -> str:
    if names_file(text):
        raise InvalidArgument("write the page's HTML, or off; only x-shoal and --http take a file's path")
    if (size := len(text.encode(errors="surrogatepass"))) > MAX_PAGE_BYTES:
        raise InvalidArgument(f"the page has {size} bytes; the limit is {MAX_PAGE_BYTES}")
    return text if "<" in text else ""


def _header(line: str) -> tuple[str, str]:
    name, colon, value = line.strip(" ").partition(":")
    if not colon or _NAME.fullmatch(name) is None:
        raise InvalidArgument(f"write a header as X-Frame-Options: DENY, not {line[:80]!r}")
    if _FRAMING.fullmatch(name.lower()):
        raise InvalidArgument(f"the header {name} says how a response is transferred: leave it out")
    if odd := re.search("[^ -~]", value):
        raise InvalidArgument(f"the header {name} has {odd[0]!r}: write only printable ASCII")
    return name, value.strip()


def _headers(text: str) -> tuple[tuple[str, str], ...]:
    if len(text) > MAX_HEADER_BYTES:
        raise InvalidArgument(f"the headers have {len(text)} bytes; the limit is {MAX_HEADER_BYTES}")
    lines = [] if is_off(text) else text.strip("\n").split("\n")
    if len(lines) > MAX_HEADERS:
        raise InvalidArgument(f"{len(lines)} headers are too many: there may be {MAX_HEADERS}")
    return tuple(map(_header, lines))


_option = partial(Option, carried=False, may_name_group=True)
_page_option = partial(_option, parser=_page, example="<p>Sorry</p>", form=Form.PAGE, sensitive=True)
RESPONSE_OPTIONS: tuple[Option[object], ...] = (
    _option(
        "shoal.http.headers",
        _headers,
        "Response headers, one a line, or off; an empty value removes a header",
        "X-Frame-Options:DENY",
        form=Form.HEADERS,
    ),
    _option("shoal.http.hsts", boolean, "Tell browsers to use only HTTPS, for a year", "true"),
    _option("shoal.http.compress", boolean, "Compress text responses with gzip", "true"),
    _page_option("shoal.http.error-page", help="HTML for 502 to 504, or off; flag and key also take a file"),
    *(
        _page_option(f"shoal.http.error-{status}", help=f"The same for {status} alone")
        for status in ERROR_STATUSES
    ),
)
