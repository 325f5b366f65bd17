"""A node records what its folder of a replicated volume holds, and decides whether that may be replaced."""

from typing import Literal

import msgspec
from msgspec.structs import replace

from cluster.volumes.replicated import Verdict


class State(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state says what a volume's folder holds.

    `present`: it is or was the present data, of `generation`. `copy`: another node's, of `generation` and the
    volume `lineage`. `blank`: it was empty. "": it is not known where its files came from.
    `released`: the node makes its owner no promises. `handed_over`: the present data has moved on from here.
    `for_image`: a task's container is made with the blank folder, so its image may fill it.
    """

    role: Literal["", "present", "copy", "blank"] = ""
    generation: int = 0
    lineage: int = 0
    released: bool = False
    handed_over: bool = False
    for_image: bool = False

    def outdated(self, generation: int) -> bool:
        """Tell whether the data has moved away since this generation, which restored managers may name."""
        if self.role == "copy":
            return self.generation > generation
        return self.handed_over and self.generation >= generation


def believed(record: State, *, empty: bool) -> State:
    """Return the state of a folder that shoald finds at its start. Its record counts only as far as the
    folder bears it out."""
    if record.role == "blank" and not empty and not record.for_image:
        return State(released=record.released)
    return replace(record, for_image=False)  # the files may be the image's, or anybody's


def replaceable(state: State, verdict: Verdict) -> bool:
    """Tell whether all of a folder's files live on elsewhere, so that they need not be set aside."""
    if state.role == "blank":
        return state.for_image
    if state.generation > verdict.generation:  # the managers were restored from a backup
        return False
    if verdict.obsolete and 0 < state.generation < (verdict.removed_in or verdict.generation):
        return True
    if state.role == "copy":
        fresh = state.generation == verdict.generation
        return state.lineage in (0, verdict.lineage) and (fresh or not verdict.overtaken)
    if verdict.overtaken:
        return False
    return 0 < verdict.handed_over == state.generation if state.role == "present" else verdict.listed
