"""A paused update stays paused until its service changes, though a plan would let it go on. Pure."""

from collections.abc import Collection

from shoal.client.engine.requests import Json

_KEPT: Json = {"Action": "keep", "Starts": [], "Stops": [], "Replaced": [], "Moves": [], "Runs": False}


def with_paused_kept(plan: Json, paused: Collection[str]) -> Json:
    """Return the plan without the steps of those `paused` services whose spec it does not change."""
    if not paused or plan["Objects"]:  # a secret's new version may be what mends them
        return plan
    kept = [
        each["Name"]
        for each in plan["Services"]
        if each["Name"] in paused and each["Action"] == "update" and not each["Changes"]
    ]
    subjects = tuple(f"Service {name}{after}" for name in kept for after in " :")
    sentences = [each for each in plan["Sentences"] if not each.startswith(subjects)]
    sentences += [f"Service {name} has a paused update, and stays so until it changes." for name in kept]
    services = [each | _KEPT if each["Name"] in kept else each for each in plan["Services"]]
    return plan | {"Services": services, "Sentences": sentences}
