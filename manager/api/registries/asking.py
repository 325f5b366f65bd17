"""Registries are asked for a caller, with no more than that caller's rights."""

from collections.abc import Iterable, Mapping, Sequence

from aiohttp import web

from cluster.protocol.registries import NO_ANSWER, RegistryAnswer, RegistryQuestion
from cluster.rbac import UserRole
from manager.api.access import ACCESS
from manager.api.caller import caller

_MAX_QUESTIONS = 500
_MAX_BYTES = 512 << 10
"""All questions go into one message. The others stay without an answer, as if their registry were down."""


async def ask(
    request: web.Request, pairs: Iterable[tuple[str, str]], helper_stack: str = ""
) -> dict[tuple[str, str], RegistryAnswer]:
    """Return the answer for each image and login. For `helper_stack`, the node's helper may stand in."""
    access, user = request.app[ACCESS], caller(request)
    answers = dict.fromkeys(pairs, NO_ANSWER)
    questions, size = [], 0
    for image, login in list(answers)[:_MAX_QUESTIONS]:
        size += len(image) + len(login)
        if size > _MAX_BYTES:
            break
        questions.append(
            RegistryQuestion(
                image=image,
                login=login,
                use_helper=bool(helper_stack) and not login,
                team_stack=helper_stack if user.stacks else "",
                outside_only=not user.may(UserRole.ADMIN),
            )
        )
    given = await access.agents.ask_registries(access.node_id, questions) if questions else ()
    return answers | dict(zip(answers, given, strict=False))


async def look_up(
    request: web.Request, stack: str, logins: Mapping[str, Sequence[str]]
) -> dict[str, RegistryAnswer]:
    """Return each tag's digest, as any of its `logins` or the node's helper can read it; or an error."""
    pairs = [(name, login) for name, known in logins.items() for login in (*known, "")]
    best: dict[str, RegistryAnswer] = {}
    for (name, _), answer in (await ask(request, pairs, stack)).items():
        if name not in best or best[name].denied or (answer.digest and not best[name].digest):
            best[name] = answer
    return best
