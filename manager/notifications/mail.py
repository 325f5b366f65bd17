"""Reads a mail channel's URL, and sends a message over SMTP."""

import logging
import re
import smtplib
from contextlib import closing, suppress
from email.header import Header
from email.mime.text import MIMEText
from email.utils import formatdate, make_msgid
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from cluster.errors import InvalidArgument
from cluster.pki.tls_files import client_context
from cluster.protocol.connection_errors import reason

log = logging.getLogger("shoal.manager.notifications")

_PORTS = {"smtp": 587, "smtps": 465, "smtp+plain": 25}
_ADDRESS = re.compile(r"[A-Za-z0-9_.+%'=-]+@[A-Za-z0-9.-]+")
_FORM = "smtp://USER:PASSWORD@HOST:PORT?from=ADDRESS&to=ADDRESS,ADDRESS"
_MAX_SUBJECT = 120


class Account(NamedTuple):
    """An account says through which server mail goes, from whom and to whom."""

    scheme: str
    host: str
    port: int
    user: str
    password: str
    sender: str
    recipients: list[str]


def read_account(url: str) -> Account:
    """Read a URL. Raises InvalidArgument, whose text never holds a part of the URL."""
    wrong = InvalidArgument(f"a mail channel's URL is {_FORM}; percent-encode / ? # % in the password")
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise wrong from None
    if parts.scheme not in _PORTS or not parts.hostname or parts.path.strip("/") or parts.fragment:
        raise wrong
    given: dict[str, list[str]] = {"from": [], "to": []}
    for pair in parts.query.split("&"):  # parse_qs would turn the + of an address into a space
        name, _, value = pair.partition("=")
        addresses = [each.strip() for each in unquote(value).split(",")]
        if name not in given or not all(map(_ADDRESS.fullmatch, addresses)):
            raise wrong
        given[name] += addresses
    if len(given["from"]) != 1 or not given["to"]:
        raise wrong
    user, password = unquote(parts.username or ""), unquote(parts.password or "")
    if bool(user) != bool(password) or not (user + password).isascii():
        raise InvalidArgument("a login needs both a user and a password, in ASCII")
    if user and parts.scheme == "smtp+plain":
        raise InvalidArgument("smtp+plain:// would send the password unencrypted: use smtp:// or smtps://")
    port = port or _PORTS[parts.scheme]
    return Account(parts.scheme, parts.hostname, port, user, password, given["from"][0], given["to"])


def send_mail(account: Account, subject: str, text: str, timeout: float) -> str:
    """Send a message, and return why that failed, or "". It blocks."""
    domain = account.sender.partition("@")[2]
    line = "".join(each if each.isprintable() else " " for each in subject[:_MAX_SUBJECT])
    message = MIMEText(text, "plain", "utf-8")
    message["Subject"] = Header(line, "utf-8", header_name="Subject").encode()  # also what looks encoded
    message["From"], message["To"] = account.sender, ", ".join(account.recipients)
    message["Date"], message["Message-ID"] = formatdate(), make_msgid(domain=domain)
    message["Auto-Submitted"] = "auto-generated"
    try:
        tls = client_context()
        with closing(
            smtplib.SMTP_SSL(account.host, account.port, domain, timeout=timeout, context=tls)
            if account.scheme == "smtps"
            else smtplib.SMTP(account.host, account.port, domain, timeout=timeout)
        ) as server:
            if account.scheme == "smtp":
                server.starttls(context=tls)
            if account.user:
                server.login(account.user, account.password)
            refused = server.send_message(message, account.sender, account.recipients)
            with suppress(OSError):  # the message is accepted
                server.quit()
    except smtplib.SMTPAuthenticationError as error:
        return f"the server refuses the login (SMTP status {error.smtp_code})"
    except smtplib.SMTPResponseException as error:
        return f"SMTP status {error.smtp_code}"
    except smtplib.SMTPRecipientsRefused:
        return "the server refuses all recipients"
    except (OSError, ValueError) as error:
        return reason(error)
    if refused:  # no failure, as a retry would repeat the message for the others
        log.warning("the mail server refuses recipients", extra={"recipients": ", ".join(refused)})
    return ""
