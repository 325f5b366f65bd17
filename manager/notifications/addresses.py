"""What a channel's URL says: which service it belongs to, whether that can work, and what is secret. Pure."""

import re
from base64 import b64encode
from collections.abc import Iterable
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from yarl import URL

from cluster.errors import InvalidArgument

_DISCORD = r"(\w+\.)?discord(app)?\.com/api/(v\d+/)?webhooks/[^/]+/[^/]+"
_WELL_KNOWN = {
    "slack": rf"hooks\.slack(-gov)?\.com/(?!triggers/|workflows/).*|{_DISCORD}/slack",
    "discord": _DISCORD,
    "teams": r"[^/]+\.(webhook\.office\.com|logic\.azure\.(com|us)|api\.powerplatform\.com)/.*",
    "telegram": r"api\.telegram\.org(/.*)?",
    "ntfy": r"ntfy\.sh(/.*)?",
    "mattermost": r".*/hooks/[a-z0-9]{26}",
}
_TELEGRAM_PARAMETERS = {"chat_id", "message_thread_id", "disable_notification", "protect_content"}
_COMMON_WORDS = {"api", "hook", "hooks", "webhook", "webhooks", "services", "slack", "sendmessage", "true"}
_MIN_SECRET, _MIN_UNMISTAKABLE = 3, 8


def type_of(url: str) -> str:
    """Return the type of channel that a URL is known for, and otherwise "webhook"."""
    if url.lower().startswith("smtp"):
        return "mail"
    try:
        parts = urlsplit(url)
    except ValueError:
        return "webhook"
    place = (parts.hostname or "").rstrip(".") + parts.path.rstrip("/")
    return next((kind for kind, pattern in _WELL_KNOWN.items() if re.fullmatch(pattern, place)), "webhook")


def is_at_discord(url: str) -> bool:
    """Return whether a URL is a webhook of Discord, in any of the formats that Discord takes."""
    parts = urlsplit(url)
    return re.match(_DISCORD, (parts.hostname or "").rstrip(".") + parts.path) is not None


def check_url(kind: str, text: str) -> None:
    """Raise InvalidArgument, whose text holds no part of the URL, if it can't be an HTTP channel's."""
    wrong = InvalidArgument(f"a {kind} channel needs an http:// or https:// URL")
    try:
        url = URL(text)
    except ValueError:
        raise wrong from None
    if url.scheme not in ("http", "https") or not url.raw_host:
        raise wrong
    if kind == "ntfy" and not re.fullmatch(r".*/[\w-]{1,64}", url.path, re.ASCII):
        raise InvalidArgument("an ntfy channel's URL ends in its topic: https://HOST/TOPIC")
    if kind == "telegram" and not (
        url.path.lower().endswith("/sendmessage")
        and url.query.get("chat_id")
        and all(re.fullmatch("[0-9]{1,18}", each) for each in url.query.getall("message_thread_id", ()))
        and url.query.keys() <= _TELEGRAM_PARAMETERS
    ):
        raise InvalidArgument(
            "a telegram channel's URL is https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT, and may "
            "have message_thread_id=NUMBER, disable_notification and protect_content"
        )


def without_secrets(text: str, urls: Iterable[str]) -> str:
    """Return a server's text without the logins, paths and query values of these URLs, whole or in parts."""
    secrets: set[str] = set()
    for parts in map(urlsplit, urls):
        user, password = unquote(parts.username or ""), unquote(parts.password or "")
        typed = [parts.username or "", parts.password or ""]
        if user or password:
            logins = (f"{user}:{password}", f"\0{user}\0{password}", user, password)  # Basic, PLAIN, LOGIN
            secrets |= {b64encode(each.encode()).decode().rstrip("=") for each in logins} | {password}
        if not parts.scheme.startswith("smtp"):  # its query has only mail addresses
            typed += parts.path.split("/") + [each.split("=", 1)[-1] for each in parts.query.split("&")]
            typed += [value for _, value in parse_qsl(parts.query)]
        pieces = {form for each in typed for form in (each, unquote(each), quote(unquote(each), safe=""))}
        pieces |= {word for each in typed for word in re.split(r"[^\w-]", unquote(each))}
        secrets |= {each for each in pieces if len(each) >= _MIN_SECRET and each.lower() not in _COMMON_WORDS}
    patterns = [
        re.escape(each) if len(each) >= _MIN_UNMISTAKABLE else rf"(?<![^\W_]){re.escape(each)}(?![^\W_])"
        for each in sorted(secrets - {""}, key=len, reverse=True)
    ]
    return re.sub("|".join(patterns), "xxxxx", text, flags=re.IGNORECASE) if patterns else text
