"""A real S3 server, rclone's, runs in a playground's client namespace."""

import sys
from pathlib import Path

from shoal.tools.playground.layout import CLIENT, REGISTRY_NAME
from shoal.tools.playground.playground import Playground
from tests.support.cluster import eventually

RCLONE = Path(sys.prefix, "tools", "rclone", "bin", "rclone")
PORT = 9000
URL = f"http://{REGISTRY_NAME}:{PORT}"
_KEY, _SECRET = "backups", "a-secret-for-tests"


class S3Server:
    """Each bucket is a folder of `buckets`, and the file `credentials` is for `--env-file`."""

    def __init__(self, playground: Playground, folder: Path) -> None:
        self._playground, self._log, self._pid = playground, folder / "s3.log", ""
        self.buckets, self.credentials = folder / "buckets", folder / "s3.env"
        self.buckets.mkdir()
        self.credentials.write_text(f"AWS_ACCESS_KEY_ID={_KEY}\nAWS_SECRET_ACCESS_KEY={_SECRET}\n")

    def start(self) -> None:
        """Run the server until `kill`, or the playground's end."""
        serve = f"{RCLONE} --config= serve s3 --addr=:{PORT} --auth-key={_KEY},{_SECRET} {self.buckets}"
        script = f"setsid {serve} </dev/null >>{self._log} 2>&1 & echo $!"
        self._pid = self._playground.run(CLIENT, ["sh", "-c", script]).stdout.strip()
        eventually("the S3 server answers", self._answers)

    def hang(self) -> None:
        """Leave all requests unanswered from now on."""
        self._signal("STOP")

    def kill(self) -> None:
        """End the server, so that connections are refused."""
        self._signal("KILL")
        eventually("the S3 server is gone", lambda: not self._answers())

    def _signal(self, name: str) -> None:
        done = self._playground.run(CLIENT, ["sh", "-c", f"kill -{name} {self._pid}"])
        assert done.returncode == 0, done.stderr

    def _answers(self) -> bool:
        return not self._playground.run(CLIENT, ["curl", "-s", "-m", "2", URL]).returncode
