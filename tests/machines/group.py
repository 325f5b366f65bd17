"""A group is some machines on one LAN, with their power and the ways between them."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Self, TypeVar

from tests.machines import lan
from tests.machines.machine import Machine

T = TypeVar("T")


class Group:
    """Entering it puts this thread on a new LAN with the machines; leaving it cuts their power."""

    def __init__(self, *machines: Machine) -> None:
        self.machines = machines
        self._lan = ExitStack()

    def __enter__(self) -> Self:
        self._lan.enter_context(lan.joined([machine.name for machine in self.machines]))
        return self

    def __exit__(self, *_: object) -> None:
        for machine in self.machines:
            machine.cut_power()
        self._lan.close()

    def each(self, action: Callable[[Machine], T]) -> list[T]:
        """Do something with all machines at once."""
        with ThreadPoolExecutor(len(self.machines)) as pool:
            return list(pool.map(action, self.machines))

    def run(self, script: str) -> list[str]:
        """Run a script on all machines at once; their outputs."""
        return self.each(lambda machine: machine.run(script))

    def start(self) -> None:
        """Give power to the machines that have none."""
        for machine in self.machines:
            if not machine.has_power:
                machine.cut_power()
                machine.start()

    def others(self, machine: Machine) -> list[Machine]:
        """Return the machines but this one."""
        return [other for other in self.machines if other is not machine]

    def block(self, sender: Machine, receiver: Machine, port: int = 0) -> None:
        """Drop what one machine sends to another, or to one port, until `heal`. The way back stays open."""
        lan.block(sender.name, receiver.name, port)

    def isolate(self, machine: Machine) -> None:
        """Cut a machine off from the others in both directions, until `heal`. The tests still reach it."""
        for other in self.others(machine):
            self.block(machine, other)
            self.block(other, machine)

    def heal(self) -> None:
        """Let all machines reach each other again."""
        lan.heal()
