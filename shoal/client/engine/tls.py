"""Names the files of a TLS connection. Only an address with TLS loads it."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.errors import InvalidArgument
from shoal.client.engine.errors import CERTIFICATES

if TYPE_CHECKING:
    import ssl


@dataclass(frozen=True)
class TLSFiles:
    """These files have the CA, certificate and key for a mutual-TLS connection."""

    ca: Path
    cert: Path | None
    """The certificate is None for a user who has a token instead."""
    key: Path

    @classmethod
    def in_folder(cls, folder: Path) -> "TLSFiles":
        """Return the files under their usual names in a folder, as in DOCKER_CERT_PATH."""
        return cls(folder / "ca.pem", folder / "cert.pem", folder / "key.pem")

    def context(self) -> "ssl.SSLContext":
        """Return a TLS context that verifies the server and presents the client's certificate.

        Raises:
            InvalidArgument: a file is missing or is not what its name says.
        """
        import ssl

        from cluster.pki import tls_files

        try:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls_files.trust(context, self.ca)
            if self.cert is not None:
                tls_files.identify(context, self.cert, self.key)
        except InvalidArgument as error:
            advice = f"{CERTIFICATES} say where the files are"
            if self.cert is not None and self.ca.exists() and not self.cert.exists():
                advice = f"set SHOAL_TOKEN if you log in with a token; else {advice}"
            raise InvalidArgument(f"{error}; {advice}") from error
        return context
