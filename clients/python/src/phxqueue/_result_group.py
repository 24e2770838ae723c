"""Chooses the group for a call that waits for a message and names none.

The call asks for the group "default" first, which normally has the message. If that has skipped it or does not exist,
the call turns to the one group that has it. No group skips a delayed message before it falls due. Without "default",
the call waits in any group until then.
"""

from collections.abc import Awaitable, Callable, Sequence

from ._errors import PhxQueueError, argument_error
from ._json import Json


def main_status(groups: Sequence[Json]) -> Json | None:
    """Returns the status in the one group that has not skipped a message, or else that in the group "default"."""
    takers = _takers(groups) or groups
    return takers[0] if len(takers) == 1 else next((each for each in takers if each["group"] == "default"), None)


async def read_main_status(read: Callable[[str], Awaitable[Json]], read_message: Callable[[], Awaitable[Json]]) -> Json:
    """Calls `read` for the group "default", and again for another group if only that has the message.

    `read_message` reads the status in each group, without waiting.
    """

    try:
        status = await read("default")
    except PhxQueueError as error:
        if error.code != "group_not_found":
            raise
        takers = _takers((await read_message())["groups"])
        if len(takers) > 1 and all(map(is_early, takers)):
            if is_early(status := await read(takers[0]["group"])):
                return status
            takers = _takers((await read_message())["groups"])
        if len(takers) != 1 or takers[0]["group"] == "default":
            raise
        return await read(takers[0]["group"])
    if status.get("outcome") != "skipped":
        return status
    names = [each["group"] for each in _takers((await read_message())["groups"])]
    if "default" in names:
        return status
    if len(names) > 1:
        remedy = f"name one of the groups that have it: {', '.join(names)}"
        raise argument_error(f'group "default" has skipped the message, so {remedy}')
    return await read(names[0]) if names else status


def is_early(status: Json) -> bool:
    """Whether the message may not have fallen due, so that the group of this status may yet skip it."""
    return status.get("waiting_for") == "delay" or status.get("outcome") in ("purged", "aborted", "replaced")


def _takers(groups: Sequence[Json]) -> list[Json]:
    # A queue without groups has one status, whose group has no name.
    return [each for each in groups if each["group"] and each.get("outcome") != "skipped"]
