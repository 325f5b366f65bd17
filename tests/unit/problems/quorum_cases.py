"""These cases cause and cure the problems of managers."""

from tests.unit.problems.scene import HOUR, Cases

CASES = case = Cases()
SILENT = {"role": "unreachable", "problem": "connection refused"}


def reported(kind, ended, **report):
    """Add the case in which the manager m2 reports this for a while."""

    @case(kind, ended)
    async def _(scene):
        scene.reports["m2"] = report
        yield
        scene.reports["m2"] = {}


reported("manager-unreachable", "m2 answers again", **SILENT)
reported("manager-too-old", "m2 takes part again", **SILENT, too_old="0.1.0")
reported("manager-left-behind", "m2 takes part again", role="left-behind", problem="it was removed")
reported("manager-no-writes", "m2 takes writes again", problem="its disk is full")
reported("manager-lags", "m2 has caught up", last_index=1, age=HOUR)
reported("manager-slow-disk", "no longer slow", slow_minutes=9)
reported("manager-little-room", "m2 has room", free_bytes=1 << 20)
reported("manager-certificate", "m2 has a good certificate", certificate_expires=1)
reported("manager-wrong-address", "current address of manager m2", advertised="elsewhere:2377")
reported("frequent-elections", "keep their leader", elections=9)


@case("no-writes", "takes changes again")
async def _(scene):
    scene.trouble = "the disk is full"
    yield
    scene.trouble = ""


@case("no-quorum", "have a quorum")
async def _(scene):
    scene.reports |= {"founder": {"role": "follower"}, "m2": SILENT, "m3": SILENT, "m4": SILENT}
    yield
    scene.reports = {id: {} for id in scene.reports}


@case("quorum-at-risk", "no longer at risk")
async def _(scene):
    """Of three voters one is being demoted, and has already stopped."""
    del scene.reports["m4"], scene.reports["m5"]
    scene.reports["leaving"] = SILENT
    del scene.reports["m3"]
    yield
    scene.reports["leaving"] = {}
