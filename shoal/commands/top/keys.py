"""These pure functions handle the keys of `shoal top`."""

from dataclasses import replace

from shoal.commands.top.screen import COLUMNS, NODES, SERVICES, TASKS, Choice, Json, rows

UP, DOWN, TAB, ENTER, ESCAPE, BACKSPACE = "up", "down", "tab", "enter", "escape", "backspace"


def pressed(choice: Choice, key: str, overview: Json) -> Choice:
    """Return the user's selection after a key press."""
    if choice.typing:
        return _typed(choice, key)
    shown = rows(overview, choice)
    match key:
        case "up" | "k":
            return replace(choice, row=max(0, choice.row - 1))
        case "down" | "j":
            return replace(choice, row=max(0, min(len(shown) - 1, choice.row + 1)))
        case "tab":
            return Choice(NODES if choice.table == SERVICES else SERVICES)
        case "enter" if choice.table == SERVICES and choice.row < len(shown):
            return Choice(TASKS, service=shown[choice.row]["ID"])
        case "escape":
            return Choice(SERVICES)
        case "s":
            columns = len(COLUMNS[choice.table])
            return replace(choice, sort=(choice.sort + 2) % (columns + 1) - 1, row=0)
        case "/":
            return replace(choice, typing=True, filter="", row=0)
    return choice


def _typed(choice: Choice, key: str) -> Choice:
    match key:
        case "enter":
            return replace(choice, typing=False)
        case "escape":
            return replace(choice, typing=False, filter="")
        case "backspace":
            return replace(choice, filter=choice.filter[:-1])
        case _ if len(key) == 1:
            return replace(choice, filter=choice.filter + key)
    return choice


def logged(choice: Choice, overview: Json) -> str:
    """Return the id of the service or task whose log `l` opens; "" for none."""
    shown = rows(overview, choice)
    return str(shown[choice.row]["ID"]) if choice.table != NODES and choice.row < len(shown) else ""
