"""These are the settings of a cluster's scheduled backups, and the results of the latest ones."""

from cluster.objects.base import Record


class BackupStore(Record, frozen=True):
    """A store is a restic repository with all that opens it.

    `repository` is `s3:…`, `sftp:…` or a folder. `environment` has S3's credentials; `ssh_key` and
    `known_hosts` are the contents of the files that SFTP needs.
    """

    repository: str = ""
    passphrase: str = ""
    environment: dict[str, str] = {}
    ssh_key: str = ""
    known_hosts: str = ""

    def __repr__(self) -> str:
        return f"BackupStore({self.repository!r})"

    @property
    def is_folder(self) -> bool:
        """Return whether the repository is a folder of a manager."""
        return self.repository.startswith("/")
