"""These checks cover the settings of backups. shoald repeats them before it runs restic as root."""

import re
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.cron import Schedule, in_zone
from cluster.extensions.options import BadLabel
from cluster.objects.backup import BACKUP, CHECK, BackupSettings, BackupStore

MIN_PASSPHRASE_LENGTH = 8
MAX_KEPT = 500
MAX_TEXT_LENGTH = 1024
MAX_FILE_LENGTH = 16384
VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION")
"""restic gets only these variables from the user: others, such as RESTIC_PASSWORD_COMMAND, run programs."""
REST_USER, REST_PASSWORD = REST_VARIABLES = ("RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD")
_FORMS = (
    "s3:https://HOST/BUCKET, rest:https://HOST/PATH, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH "
    "or an absolute path"
)
_NAME = r"[A-Za-z0-9_][A-Za-z0-9_.-]*"
_S3 = re.compile(rf"s3:(https?://)?({_NAME}|\[[0-9a-fA-F:]+\])(:[0-9]{{1,5}})?/[^/@\s][^@]*")
_REST = re.compile(rf"rest:https?://({_NAME}|\[[0-9a-fA-F:]+\])(:[0-9]{{1,5}})?(/[^@\s?#]*)?")
_SFTP = re.compile(rf"sftp:(?:(?P<user>{_NAME})@)?(?P<host>{_NAME}):.+")
_SFTP_URL = re.compile(rf"sftp://(?:(?P<user>{_NAME})@)?(?P<host>{_NAME})(?::(?P<port>[0-9]{{1,5}}))?/.+")


class SftpServer(NamedTuple):
    """An SFTP repository names this server; `user` and `port` may be empty."""

    user: str
    host: str
    port: str


def sftp_server(repository: str) -> SftpServer | None:
    """Return the server of an SFTP repository, or None for any other text."""
    match = _SFTP_URL.fullmatch(repository) or _SFTP.fullmatch(repository)
    if match is None:
        return None
    return SftpServer(match["user"] or "", match["host"], match.groupdict().get("port") or "")


def check_store(store: BackupStore) -> None:
    """Raise InvalidArgument unless restic can be given this store. No message repeats a value."""
    texts = {"the repository": store.repository, "the passphrase": store.passphrase}
    rest = _REST.fullmatch(store.repository)
    allowed = REST_VARIABLES if rest else VARIABLES
    for name, value in store.environment.items():
        if name not in allowed:
            raise InvalidArgument(f"a repository takes only these variables: {', '.join(allowed)}")
        texts[name] = value
    for name, text in texts.items():
        if len(text) > MAX_TEXT_LENGTH or re.search(r"[\0\r\n]", text):
            raise InvalidArgument(f"{name} must be one line of at most {MAX_TEXT_LENGTH} characters")
    if len(store.passphrase) < MIN_PASSPHRASE_LENGTH:
        raise InvalidArgument(f"the passphrase must have at least {MIN_PASSPHRASE_LENGTH} characters")
    if max(len(store.ssh_key), len(store.known_hosts)) > MAX_FILE_LENGTH:
        raise InvalidArgument(f"an SSH key and known hosts have at most {MAX_FILE_LENGTH} characters each")
    s3, sftp = _S3.fullmatch(store.repository), sftp_server(store.repository)
    if not (s3 or rest or sftp or store.is_folder):
        raise InvalidArgument(f"the repository must be {_FORMS}, without a password in it")
    if s3 and not all(store.environment.get(name) for name in VARIABLES[:2]):
        raise InvalidArgument(f"an S3 repository needs {VARIABLES[0]} and {VARIABLES[1]}")
    if store.environment and not (s3 or rest):
        raise InvalidArgument("only an S3 or REST repository takes variables")
    if (store.ssh_key or store.known_hosts) and not sftp:
        raise InvalidArgument("only an SFTP repository takes an SSH key and known hosts")


def schedule_of(settings: BackupSettings, kind: str) -> Schedule:
    """Return the schedule of backups, or of checks. Raises InvalidArgument."""
    return in_zone(settings.schedule if kind == BACKUP else settings.check_schedule, settings.timezone)


def check_settings(settings: BackupSettings) -> None:
    """Raise InvalidArgument unless backups can be made with these settings."""
    check_store(settings.store)
    for kind in (BACKUP, CHECK):
        try:
            schedule_of(settings, kind)
        except BadLabel as error:
            raise InvalidArgument(f"the schedule of {kind}s: {error.reason}") from error
    limits = settings.limits
    if min(limits.timeout, limits.dump_timeout, limits.dump_size) <= 0:
        raise InvalidArgument("the timeouts of parts and dumps, and the size of a dump, must be above 0")
    keep = settings.keep
    counts = (keep.last, keep.daily, keep.weekly, keep.monthly)
    if keep.last < 1 or min(counts) < 0 or sum(counts) > MAX_KEPT:
        raise InvalidArgument(f"keep the last backup at least, and at most {MAX_KEPT} backups in all")
