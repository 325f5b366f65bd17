"""These tables say what Shoal does with everything that a client or a Dockerfile can ask of a build."""

import re
from collections.abc import Mapping

from cluster.api.support import REFUSE_UNKNOWN, Support, Table, honoured, no_effect, refused, warned
from worker.build.syntax.dockerfile import Instruction

_OWN_BUILDER = "use a builder of its own (docker buildx create)"
_NO_ATTESTATIONS = warned("Shoal makes no attestations")
_NO_POLICY = refused(f"Shoal applies no source policy: {_OWN_BUILDER}")
_WINDOWS = "it is for Windows"


def _each(names: str, support: Support) -> dict[str, Support]:
    return dict.fromkeys(names.split(), support)


QUERY = Table(
    "build parameter",
    {
        **honoured("t dockerfile remote q nocache cachefrom pull buildargs labels platform target outputs"),
        **honoured("version session buildid networkmode extrahosts shmsize ulimits cgroupparent"),
        **honoured("memory memswap cpushares cpuperiod cpuquota cpusetcpus cpusetmems"),
        **_each("rm forcerm", no_effect("the containers of a build are always removed")),
        "rm=false": warned("the containers of a build are always removed"),
        "isolation": no_effect(_WINDOWS),
        "securityopt": refused("the containers of a build take no security options"),
        "squash": refused("copy the files into a last stage that begins with FROM scratch"),
    },
)
"""`POST /build` takes these query parameters."""

SOLVE = Table(
    "field of a solve",
    {
        **honoured("ref session frontend attrs cache inputs internal exporters exporter exporter_attrs"),
        "entitlements": no_effect("they only permit, and what a Dockerfile asks for is judged by itself"),
        "definition": refused(f"only Dockerfiles are built here: {_OWN_BUILDER}"),
        **_each("source_policy source_policy_session source_policies", _NO_POLICY),
        # buildx offers this session with every remote context, even if it has found no policy.
        "source_policy_session of a remote context": warned("if the build has a policy, it is not applied"),
        "proxy_network": refused(f"Shoal has no proxy for the traffic of a build: {_OWN_BUILDER}"),
        "session_exporter": warned("Shoal does not ask the client for further outputs"),
        "compatibility_version": warned("Shoal writes images in one way"),
    },
)
"""BuildKit's Solve requests have these fields."""

ATTRIBUTES = Table(
    "build option",
    {
        **honoured("filename target platform no-cache image-resolve-mode cache-imports cache-from requestid"),
        **honoured("context contextsubdir contextkey dockerfilekey context:* build-arg:* label:*"),
        **honoured("source cmdline hostname force-network-mode add-hosts shm-size ulimit cgroup-parent"),
        **honoured("memory memswap cpushares cpuperiod cpuquota cpusetcpus cpusetmems"),
        **honoured("build-arg:BUILDKIT_INLINE_CACHE build-arg:BUILDKIT_DOCKERFILE_CHECK"),
        **honoured("build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR build-arg:BUILDKIT_CACHE_MOUNT_NS"),
        **honoured("build-arg:BUILDKIT_SANDBOX_HOSTNAME build-arg:BUILDKIT_SYNTAX"),
        **_each("attest:* build-arg:BUILDKIT_ATTEST_* build-arg:BUILDKIT_SBOM_*", _NO_ATTESTATIONS),
        **_each("multi-platform build-arg:BUILDKIT_MULTI_PLATFORM", warned("the result is a single image")),
        "build-arg:BUILDKIT_*": warned("to Shoal it is an ordinary build argument"),
        "vcs:*": no_effect("it only goes into attestations"),
        "frontend.caps": no_effect("each feature is judged where it is used"),
        "input-metadata:*": no_effect("the result of another build brings its own configuration"),
        "local-sessionid:*": no_effect("the build's own session has the same directory"),
        "sharedkey:*": no_effect("it only names a cache of the client's files"),
    },
)
"""The Dockerfile frontend takes these attributes."""

CONTEXTS = Table(
    "kind of build context",
    {
        **honoured("docker-image local input git ssh http https"),
        "oci-layout": refused("load the image with docker load, and name it as docker-image://NAME"),
    },
    REFUSE_UNKNOWN,
)
"""The value of `--build-context` begins with one of these kinds."""

EXPORTER = Table(
    "output option",
    {
        **honoured("name"),
        "push": refused("push the image afterwards, as buildx does by itself"),
        "push-by-digest": refused("push the image by a tag"),
        "platform-split": refused("the files of the one platform go straight into the destination"),
        "rewrite-timestamp": refused("the files in layers keep their times"),
        "source-date-epoch": refused("give it as the build argument SOURCE_DATE_EPOCH"),
        **_each("store unpack", no_effect("every image is stored and unpacked")),
        **_each(
            "compression compression-level force-compression oci-mediatypes oci-artifact"
            " prefer-nondist-layers registry.insecure annotation*",
            warned("the manifest and the compressed layers are made when the image is pushed"),
        ),
        **_each(
            "dangling-name-prefix danging-name-empty-only name-canonical",
            warned("an image gets only the names that are given"),
        ),
        **_each("attestation-* buildinfo*", _NO_ATTESTATIONS),
    },
)
"""Exporters take these attributes."""

CACHE_EXPORTS = Table("--cache-to type", honoured("inline"), warned("only type=inline is written"))
CACHE_OPTIONS = Table(
    "cache option",
    {
        **honoured("ref"),
        **_each("mode ignore-error", no_effect("an inline cache is part of the image")),
    },
)
"""An inline cache export and a registry cache import take these attributes."""

FLAGS = Table(
    "flag",
    {
        f"{instruction} --{flag}": support
        for instruction, flags in {
            "ADD": honoured("chown chmod link keep-git-dir checksum unpack exclude"),
            "COPY": honoured("chown chmod link from parents exclude"),
            "FROM": honoured("platform"),
            "HEALTHCHECK": honoured("interval timeout start-period start-interval retries"),
            "RUN": {
                **honoured("mount network security"),
                "device": refused("use a container and docker commit"),
            },
        }.items()
        for flag, support in flags.items()
    },
    REFUSE_UNKNOWN,
)
"""A Dockerfile's instructions take these flags."""

FRONTENDS = Table(
    "frontend",
    honoured("dockerfile dockerfile-upstream"),
    refused(f"Shoal reads the language of docker/dockerfile only: {_OWN_BUILDER}"),
)
"""`# syntax=` may name an image whose repository ends in one of these names, in any registry."""

_SYNTAX = re.compile(
    r"(?:#!.*\n)?(?:[ \t]*#[ \t]*(?:escape|check)[ \t]*=.*\n)*[ \t]*#[ \t]*syntax[ \t]*=(.*)", re.I
)


def given(values: Mapping[str, str]) -> list[str]:
    """Return the names whose values ask for something: not empty, false or disabled."""
    off = ("", "0", "false", "null", "[]", "disabled=true")
    return [name for name, value in values.items() if value.lower() not in off]


def check_flags(instruction: Instruction) -> None:
    """Raise InvalidArgument if an instruction has a flag that is refused."""
    FLAGS.check(f"{instruction.name} --{flag}" for flag, _ in instruction.flags)


def check_frontend(dockerfile: str, chosen: str = "") -> None:
    """Raise InvalidArgument if the `chosen` frontend, or else that of `# syntax=`, is a foreign one."""
    match = _SYNTAX.match(dockerfile)
    for image in (chosen or (match[1] if match else "")).split()[:1]:
        FRONTENDS.check([image.partition("@")[0].rpartition("/")[2].partition(":")[0]])
