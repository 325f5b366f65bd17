"""A node has defaults for what containers leave unset. A change applies to containers created later."""

from msgspec.structs import replace

from cluster.seams import SECOND
from cluster.system.programs import RUNTIMES, ablest
from worker.model.container import DEFAULT_SHM_SIZE, ContainerConfig, LogConfig, Rlimit, SeccompMode, Struct
from worker.model.id_map import IdMap
from worker.runtime.spawn import OCIProgram, find, find_program

BUILTIN_RUNTIMES = ("crun", "runc", "io.containerd.runc.v2")
"""These runtimes are known without being configured."""


class Seccomp(Struct, frozen=True):
    """This is the default seccomp filter. `name` is the operator's name for it; `profile` is JSON."""

    name: str = "builtin"
    mode: SeccompMode = SeccompMode.DEFAULT
    profile: str = ""


class ContainerDefaults(Struct, frozen=True):
    """These are a node's defaults for containers; each is dockerd's unless configured."""

    log: LogConfig = LogConfig()
    init: bool = False
    ulimits: tuple[Rlimit, ...] = ()
    shm_size: int = DEFAULT_SHM_SIZE  # bytes
    stop_timeout: int = 10  # seconds
    ipc_mode: str = "private"
    cgroupns_mode: str = ""  # "": its own where there is cgroup version 2 alone, else the host's
    no_new_privileges: bool = False
    seccomp: Seccomp = Seccomp()
    ids: IdMap | None = None
    """Containers get a user namespace with this id map, unless they ask for the host's."""
    runtime: str = "crun"
    runtimes: dict[str, OCIProgram] = {}
    """The operator has added these OCI runtimes, by name."""

    def program(self, name: str) -> OCIProgram:
        """Return the OCI runtime with this name; "" is the default. Raises Unavailable if it is not
        installed. The names of dockerd's own runtimes fall back to whichever of them lacks least."""
        name = name or self.runtime
        chosen = self.runtimes.get(name) or OCIProgram(name)
        if name in BUILTIN_RUNTIMES and name not in self.runtimes:
            installed = ((RUNTIMES[0], path) for each in (name, *RUNTIMES) if (path := find(each)))
            chosen = OCIProgram(ablest(installed)[0] or name)
        return OCIProgram(find(chosen.path) or find_program(chosen.path), chosen.arguments)

    @property
    def stop_grace_ns(self) -> int:
        """Return the nanoseconds between the stop signal and SIGKILL."""
        return self.stop_timeout * SECOND

    def limits(self, own: tuple[Rlimit, ...]) -> tuple[Rlimit, ...]:
        """Return a container's own ulimits, and the node's defaults for the others."""
        named = {limit.name for limit in own}
        return (*own, *(limit for limit in self.ulimits if limit.name not in named))

    def cgroupns(self, *, privileged: bool, unified: bool) -> str:
        """Return the default cgroup namespace mode; on cgroup v1 a privileged container has the host's."""
        if unified:
            return self.cgroupns_mode or "private"
        return "host" if privileged else self.cgroupns_mode or "host"

    def applied(self, config: ContainerConfig) -> ContainerConfig:
        """Return the config with the node's defaults for all that it leaves unset."""
        if config.seccomp is None:
            config = replace(config, seccomp=self.seccomp.mode, seccomp_profile=self.seccomp.profile)
        if self.cgroupns_mode == "host":  # what a user runs has its namespaces at each start
            config = replace(config, namespaces={"cgroup": "host", **config.namespaces})
        elif self.cgroupns_mode == "private" and not config.privileged:  # see `cgroupns`
            config = replace(config, namespaces={"cgroup": "", **config.namespaces})
        return replace(
            config,
            log=config.log if config.log.driver else self.log,
            init=(self.init or None) if config.init is None else config.init,
            ulimits=self.limits(config.ulimits),
            shm_size=config.shm_size or self.shm_size,
            runtime=config.runtime or self.runtime,
            no_new_privileges=(
                self.no_new_privileges if config.no_new_privileges is None else config.no_new_privileges
            ),
        )
