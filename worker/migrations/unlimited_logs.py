"""Up to 0.5.0, a container's log could lack a limit. It rotates now, but what it holds must stay."""

from pathlib import Path

from cluster.system.state_files import read_or_report
from worker.docker_root import DockerRoot
from worker.logs.files import KEPT_NUMBERS, log_files, rotating_files
from worker.logs.rotation import DEFAULT_SIZE, unbounded
from worker.migrations.changes import Change, Rename
from worker.model.container import decode_config
from worker.runtime.directory import CONFIG


def keep_unlimited_logs(data_root: Path) -> list[Change]:
    """Give the files of such logs numbers that rotation leaves alone, and that 0.5.0 reads too.

    conmon writes on into a renamed file until the rotator finds the name free. A log that was kept before
    is kept again if it has outgrown its limit, as it does after going back to 0.5.0.
    """
    docker = DockerRoot(data_root)
    return [
        change
        for config in data_root.glob(f"containers/*/{CONFIG}")
        if _lacks_limit(config)
        for newest in (config.with_name("container.log"), docker.log_path(config.parent.name))
        for change in _kept(newest)
    ]


def _kept(newest: Path) -> list[Change]:
    files = rotating_files(newest)
    kept = len(log_files(newest)) - len(files)
    if newest not in files or newest.stat().st_size < (DEFAULT_SIZE if kept else 1):
        return []
    names = (newest.with_name(f"{newest.name}.{number}") for number in KEPT_NUMBERS[kept:])
    return [Rename(file, name) for file, name in zip(files, names, strict=False)]


def _lacks_limit(path: Path) -> bool:
    config = read_or_report(path, decode_config, "the container's log is left as it is")
    return config is not None and unbounded(config.log)
