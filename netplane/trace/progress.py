"""Collects the steps of a trace in progress."""

from dataclasses import dataclass, field

from netplane.trace.model import Kernel, Scene, Step, Target


@dataclass
class Walk:
    """A walk is one trace in progress."""

    scene: Scene
    kernel: Kernel
    target: Target
    protocol: str
    steps: list[Step] = field(default_factory=list)

    def good(self, stage: str, text: str) -> None:
        """Record a step that the packet passes."""
        self.steps.append(Step(stage, True, text))

    def unchecked(self, stage: str, text: str, known: str = "") -> None:
        """Record a step that can't be checked from here, which the summary mentions too. Args: text: "whether
        …", with the reason or the way to find out. known: what is known."""
        known = f"{known}; " if known else ""
        self.steps.append(Step(stage, True, f"{known}not checked: {text}", checked=False))

    def bad(self, stage: str, text: str, advice: str) -> None:
        """Record the step at which the packet stops."""
        self.steps.append(Step(stage, False, text, advice))
