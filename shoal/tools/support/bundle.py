"""A bundle has files, and the reason for each part that could not be collected."""

import io
import json
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

import msgspec

from cluster.errors import ShoalError
from shoal.tools.support.phrases import OMITTED, own_words

_README = f"""\
This is a support bundle of Shoal. It has the names and addresses of nodes, and the names of stacks, services
and volumes. It has no secrets, values of variables, commands or output of tasks.
{OMITTED} stands for text that was left out, because it could hold any of these.
"""


class Bundle(msgspec.Struct, rename="pascal"):
    """`files` has the text of each file, and `missing` the reason for each part that is lacking."""

    files: dict[str, str] = {}
    missing: dict[str, str] = {}

    def add(self, name: str, content: object) -> None:
        """Add a JSON file."""
        self.files[name] = json.dumps(content, indent=2, ensure_ascii=False) + "\n"

    @contextmanager
    def collecting(self, part: str) -> Iterator[None]:
        """Record any failure of the block, and go on: a bundle is needed most where things are broken."""
        try:
            yield
        except subprocess.TimeoutExpired as error:
            self.missing[part] = f"it took more than {error.timeout:.0f} s"
        except PermissionError:
            self.missing[part] = "permission denied: use sudo"
        except (ShoalError, OSError) as error:
            self.missing[part] = own_words(str(error))
        except Exception as error:  # noqa: BLE001 - the bundle reports it
            self.missing[part] = f"{type(error).__name__}: {own_words(str(error))}"

    def gaps(self) -> list[str]:
        """Return a line for each missing part."""
        return [f"Not collected: {part}: {reason}" for part, reason in self.missing.items()]

    def write(self, target: IO[bytes], folder: str, now_seconds: int) -> None:
        """Write a tar.gz archive that has the files in `folder`. Raises OSError."""
        readme = "\n".join((_README, *(self.gaps() or ["Everything was collected."]), ""))
        with tarfile.open(fileobj=target, mode="w|gz") as archive:
            for name, text in {"README.txt": readme, **self.files}.items():
                data = text.encode(errors="replace")
                member = tarfile.TarInfo(f"{folder}/{name.rpartition('/')[2]}")
                member.size, member.mode, member.mtime = len(data), 0o600, now_seconds
                archive.addfile(member, io.BytesIO(data))
