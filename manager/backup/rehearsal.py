"""Simulates a restore on a copy of the cluster's state, so that problems are found before any service stops.

Pure.
"""

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

import msgspec

from cluster.api.deployments import Refusal, WantedStack
from cluster.errors import ShoalError
from cluster.objects import ClusterImage, Node, Secret, Service, Task
from cluster.objects.restore import Restore, StepKind
from cluster.seams import SECOND
from cluster.spec import ConfigSpec, ContainerSpec, NetworkSpec, SecretSpec
from cluster.spec.payload import payload_bytes
from cluster.states import NodeState
from cluster.system.wall_clock import is_doubtful
from cluster.validation.handover import claims
from cluster.volumes.holdings import holdings
from manager.admission.networks import add_network
from manager.admission.payloads import add_payload
from manager.backup.holds import follow_claims
from manager.store import Transaction, View
from manager.store.tables import stack_of

_MOVED = re.compile(r"(?P<volume>.+)-moved-(?P<time>\d{8}-\d{6})-\d{4}")


class Definitions(msgspec.Struct, frozen=True, kw_only=True):
    """The specs that the restore of a stack writes to the cluster's state.

    `wanted` has the services. The other fields have the objects that must be created before the services.
    """

    stack: str
    wanted: WantedStack
    networks: dict[str, NetworkSpec] = {}
    secrets: dict[str, SecretSpec] = {}
    configs: dict[str, ConfigSpec] = {}
    images: list[ClusterImage] = []


class Rehearsal(msgspec.Struct, frozen=True, kw_only=True):
    """A request to simulate `restore`.

    In each step that restores a local volume, the caller must set the id of the node that would get the
    volume. `settings` maps the name of each service that may depend on the restored data to the digests of
    the service's credentials in the backup (`settings_of`).
    """

    restore: Restore
    definitions: Definitions | None = None
    settings: dict[str, dict[str, str]] = {}


class VolumeCopy(msgspec.Struct, frozen=True):
    """A non-empty copy of a local volume on a node that is up.

    `used_at` is when a task last used it, in Unix ns.
    """

    volume: str
    hostname: str
    used_at: int
    kept_as: str = ""
    """If a move of the volume has left this copy behind, the name under which it is kept. Otherwise ""."""
    doubtful: bool = False
    """Whether `used_at` may come from a wrong clock."""
    node_id: str = ""


class Findings(msgspec.Struct, kw_only=True):
    """The results of simulating a restore. The dictionaries are keyed by service name."""

    lines: list[str] = []
    """Lines for the plan that say how the stack's definitions would change."""
    refusals: list[str] = []
    rewritten: list[str] = []
    """The names of the services whose spec the restore would change."""
    without_node: dict[str, str] = {}
    without_image: dict[str, str] = {}
    changed_settings: dict[str, list[str]] = {}
    copies: list[VolumeCopy] = []


def with_objects(view: View, definitions: Definitions, now: int) -> tuple[View, list[str]]:
    """Add the networks, secrets, configs and images that a stack's restore creates to a copy of the state.

    Return (the new state, an error message for each object that cannot be created).
    """
    writes: dict[str, Callable[[Transaction], object]] = {}
    for id, network in definitions.networks.items():
        writes[f"network {network.name}"] = partial(add_network, spec=network, id=id, now=now)
    for id, secret in definitions.secrets.items():
        writes[f"secret {secret.name}"] = partial(add_payload, spec=secret, id=id)
    for id, config in definitions.configs.items():
        writes[f"config {config.name}"] = partial(add_payload, spec=config, id=id)
    for image in definitions.images:
        if view.get(ClusterImage, image.id) is None:
            writes[f"image {image.id}"] = partial(_add_image, image=image)
    refusals = []
    for subject, write in writes.items():
        tx = Transaction(view)
        try:
            write(tx)
        except ShoalError as error:
            refusals.append(f"{subject}: {error}")
        else:
            view, _ = tx.commit(view.index + 1, now)
    return view, refusals


def _add_image(tx: Transaction, image: ClusterImage) -> None:
    tx.create(image)


def after_stop(view: View, restore: Restore, now: int) -> View:
    """Return the state as it would be once the restore has stopped its services and restored their volumes.

    The tasks of the services in `restore.held` are gone, and the data claims point at the restored volumes.
    """
    tx = Transaction(view)
    held = restore.held
    for task in view.all(Task):
        # A task that is stopping will free its ports and its data, whichever service it is of.
        is_stopping = task.desired_state.stops and not task.status.state.terminal
        if is_stopping or (task.service_name in held and task.job_iteration is None):
            tx.delete(Task, task.id)
    if (cluster := tx.cluster()) is not None and cluster.restore is not None:
        # That restore will have ended, or this one replaces it, so it keeps no task from a node.
        tx.update(msgspec.structs.replace(cluster, restore=None))
    follow_claims(tx, None, restore)
    return tx.commit(view.index + 1, now)[0] if tx.touched else view


def with_advice(view: View, definitions: Definitions, refusals: Iterable[Refusal]) -> Iterator[str]:
    """Yield a message for each refusal to deploy the backup's `definitions`.

    If a current service uses host names or ports that the refused service needs, the message advises changing
    or removing the current service, because a backup cannot be edited.
    """
    wanted = {each.spec.name: claims(each.spec) for each in definitions.wanted.services}
    others = [each for each in view.all(Service) if each.spec.name not in wanted]
    for refusal in refusals:
        sentences = [f"{refusal.kind} {refusal.name}: {refusal.message}"]
        for other in others:
            if not (taken := ", ".join(sorted(claims(other.spec) & wanted.get(refusal.name, set())))):
                continue
            name = other.spec.name
            if stack_of(other) == definitions.stack:
                sentences.append(
                    f"Service {name} is not in the backup, and now uses {taken}. To replace it with "
                    f"{refusal.name}, first run `shoal service rm {name}`"
                )
            else:
                sentences.append(
                    f"Service {name}, which is not part of this stack, now uses {taken}. Change or remove "
                    "that service first"
                )
        yield ". ".join(sentences)


def may_be_login(variable: str) -> bool:
    """Return whether an environment variable "NAME=VALUE" looks like a credential, user or database name."""
    name, _, value = variable.upper().partition("=")
    by_name = re.search(r"PASS|PW|SECRET|KEY|TOKEN|AUTH|CRED|COOKIE|SALT|USER|(DB|DATABASE)$", name)
    has_user_info = ":" in value.rpartition("@")[0]
    return bool(by_name) or has_user_info or "PASSWORD=" in value or "PWD=" in value


def settings_of(view: View, service: Service, passwords: Collection[str] = ()) -> dict[str, str]:
    """Return SHA-256 digests of a service's secrets, and of its variables that look like credentials.

    The keys are "secret FILE", with the secret's file name in the container, and "variable NAME".
    `may_be_login` selects the variables. A value is omitted if it equals one of the `passwords`, or has one
    of them as a URL's password.
    """

    def has_password(value: bytes) -> bool:
        text = value.decode(errors="replace").rstrip("\n")
        return any(text == each or f":{each}@" in text for each in passwords)

    container = service.spec.task_template.container_spec or ContainerSpec()
    values = {
        f"variable {each.partition('=')[0]}": each.partition("=")[2].encode()
        for each in container.env or ()
        if may_be_login(each)
    }
    for reference in container.secrets or ():
        if (secret := view.get(Secret, reference.secret_id)) is not None:
            # A rotation may put a secret of another name in the same place.
            place = reference.file.name if reference.file else reference.secret_name
            values[f"secret {place}"] = payload_bytes(secret.spec.data)
    return {
        name: hashlib.sha256(value).hexdigest() for name, value in values.items() if not has_password(value)
    }


def changed_settings(view: View, saved: dict[str, dict[str, str]]) -> dict[str, list[str]]:
    """Return, by service name, the secrets and login variables whose values have changed since a backup.

    `saved` has the backup's result of `settings_of` for each service.
    """
    changed = {}
    for name, then in saved.items():
        service = view.by_name(Service, name)
        now = settings_of(view, service) if service else {}
        if differing := sorted(each for each in then.keys() & now.keys() if then[each] != now[each]):
            changed[name] = differing
    return changed


def _copy_on(node: Node, volume: str, used_at: int, now: int, kept_as: str = "") -> VolumeCopy:
    mark = holdings(node)[kept_as or volume].mark
    earlier = [mark.generation, mark.used_at] if mark and kept_as else []
    return VolumeCopy(
        volume, node.display_name, used_at, kept_as, is_doubtful(used_at, earlier, now), node.id
    )


def copies_of(view: View, restore: Restore, now: int) -> list[VolumeCopy]:
    """Return the existing copies, on nodes that are up, of the local volumes that a restore replaces.

    A copy that is currently assigned to a replica (by a data claim) counts as last used at `now`.
    """
    names = {step.name for step in restore.steps if step.kind is StepKind.VOLUME and not step.target}
    copies = []
    for node in (each for each in view.all(Node) if each.status.state is NodeState.READY):
        for name in sorted(names & holdings(node).filled):
            is_claimed = any(claim.node_id == node.id for claim in view.claims_on(name))
            used_at = now if is_claimed else holdings(node)[name].used_at
            copies.append(_copy_on(node, name, used_at, now))
        for kept_as in holdings(node).filled:
            if (moved := _MOVED.fullmatch(kept_as)) and moved["volume"] in names:
                with suppress(ValueError):  # a user's own name, with no real date
                    left_at = datetime.strptime(moved["time"], "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
                    used_at = (int(left_at.timestamp()) + 1) * SECOND
                    copies.append(_copy_on(node, moved["volume"], used_at, now, kept_as))
    return copies
