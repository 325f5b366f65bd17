"""The API shows what the cluster remembers of a stack."""

import msgspec

from cluster.objects.stacks.inputs import Input
from cluster.spec import ServiceSpec


class StoredStack(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The cluster remembers this of a stack. All but `Name` is empty for a stack that it does not know.

    `Defaults` is safe or plain. `Origin` names the repository or folder of the project that the stack belongs
    to, and `Environment` is the one as which it was deployed. `Variables` are the names of its kept values.
    `Inputs` says by service where the variables and files came from, and `UntrackedInputs` names those that
    neither Git nor the kept values have. `Removed` outlines the removed services whose inputs can be kept.
    """

    name: str
    defaults: str = ""
    origin: str = ""
    environment: str = ""
    variables: list[str] = []
    inputs: dict[str, list[Input]] = {}
    untracked_inputs: list[str] = []
    removed: dict[str, ServiceSpec] = {}
