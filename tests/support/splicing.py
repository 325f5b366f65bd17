"""A stand-in for uutils 0.8.0's `cat`, which splices its input straight to its output."""

import shutil
import subprocess
from pathlib import Path

import pytest

# With an argument, its input is a socket on which nothing comes. The alarm frees whom it has held up.
_SOURCE = r"""
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>
int main(int count, char **words) {
  int input[2] = {0, 0};
  ssize_t moved;
  if (count > 1) {
    socketpair(AF_UNIX, SOCK_STREAM, 0, input);
    if (write(1, "waiting\n", 8) < 0) return 1;
  }
  alarm(30);
  while ((moved = splice(input[0], 0, 1, 0, 1 << 20, 0)) > 0);
  if (moved) execl("/bin/cat", "cat", (char *)0);
  return 0;
}
"""


def splicing_cat(path: Path) -> None:
    """Build it at this path."""
    compiler = shutil.which("gcc") or shutil.which("cc")
    if compiler is None:
        pytest.skip("needs a C compiler for the probe program")
    subprocess.run([compiler, "-x", "c", "-o", path, "-"], input=_SOURCE, text=True, check=True)
