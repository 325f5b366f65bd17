"""Runs one tunnel on the task's node, from the client's first frame until it hangs up."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from cluster.cancellation import cancel_and_wait
from cluster.errors import FailedPrecondition, Forbidden, ShoalError
from cluster.objects import Task
from cluster.protocol.frames import Kind
from cluster.protocol.messages import TunnelWanted
from cluster.values.container_ids import container_id
from worker.containers.one_offs import OneOffs
from worker.runtime.oci import OCIRuntime
from worker.tunnels import commands, copies, listing
from worker.tunnels.channels import Channel, Channels, Wire
from worker.tunnels.commands import Report
from worker.tunnels.entered import Entered
from worker.tunnels.forwarding import Forwarder
from worker.tunnels.one_offs import attach

log = logging.getLogger("shoal.tunnels")
_FILE_WORK = {"download": copies.download, "upload": copies.upload, "list": listing.send}


def is_refusal(error: Exception) -> bool:
    """Return whether the work has failed for lack of a right or of a file's permission."""
    return isinstance(error, Forbidden | PermissionError) or isinstance(error.__cause__, PermissionError)


class TunnelServer:
    """The server does what tunnels are for. `task_of` returns a task that is assigned to this node."""

    def __init__(self, runtime: OCIRuntime, one_offs: OneOffs, task_of: Callable[[str], Task | None]) -> None:
        self._runtime, self._one_offs, self._task_of = runtime, one_offs, task_of

    async def serve(self, wanted: TunnelWanted, wire: Wire, refused: Report) -> None:
        """Serve a tunnel until its client hangs up; what still runs for it is ended then."""
        channels = Channels(wire)
        working = asyncio.create_task(self._work(wanted, channels, refused))
        try:
            await channels.receive()
        except ShoalError as error:
            await channels.main.fail(str(error))
        finally:
            channels.abandon()
            await cancel_and_wait(working)

    async def _copy(self, entered: Entered, channel: Channel, task: Task | None) -> int:
        work = _FILE_WORK[entered.request.purpose]
        if task is None or task.one_off is None or entered.state().started_at:
            return await work(entered, channel)
        lasting = tuple(each.target for each in task.spec.mounts if each.source and each.type != "image")
        with self._one_offs.copying(entered.id):
            return await work(replace(entered, volumes=lasting), channel)

    async def _work(self, wanted: TunnelWanted, channels: Channels, refused: Report) -> None:
        await channels.begun.wait()
        request, main = wanted.request, channels.main
        entered = Entered(self._runtime, container_id(wanted.task_id), request, wanted.confined)
        try:
            match request.purpose:
                case "exec":
                    code = await commands.execute(entered, main, refused)
                case "attach":
                    task = partial(self._task_of, wanted.task_id)
                    code = await attach(entered, main, self._one_offs, task, refused)
                case "download" | "upload" | "list":
                    code = await self._copy(entered, main, self._task_of(wanted.task_id))
                case "forward":
                    await Forwarder(entered, channels, lambda: self._task_of(wanted.task_id)).run()
                    raise FailedPrecondition(f"task {request.target} has ended")
            await main.send(Kind.EXIT, code.to_bytes(4))
        except ConnectionError:
            pass  # the client has gone
        except (ShoalError, OSError) as error:
            why = str(error)
            if isinstance(error, OSError):
                file = error.filename if request.purpose == "download" else ""
                why = f"{file or request.path or request.target}: {error.strerror or error}"
            if is_refusal(error):
                await refused(why)  # first, because the manager forgets a tunnel when its client goes
            await main.fail(why)
        except Exception:
            log.exception("a tunnel failed", extra={"task": wanted.task_id})
            await main.fail("internal error of the task's node: its log has the details")
