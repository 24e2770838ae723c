"""Posts receives, and declares `stable_keys` in those of the queues that ask for it."""

from collections.abc import Callable
from typing import Any

from .._errors import PhxQueueError
from .._io import now
from .._json import Json, to_json
from .transport import Transport


async def post_receive(transport: Transport, path: str, fields: Callable[[bool], Json], **options: Any) -> Json:
    """Returns the reply to a receive. `fields` learns whether an earlier attempt may have been applied.

    A queue with `stable_keys` refuses a receive without that field, and a node before release 0.8.0 refuses one with
    it. So a refusal of the field makes the client try the other form, which it then keeps for the queue.
    """

    async def post(declares: bool, earlier: float | None) -> Json:
        def body(repeated: bool) -> bytes:
            return to_json(fields(repeated or earlier is not None) | ({"stable_keys": True} if declares else {}))

        return await transport.request("POST", f"{path}/receive", body, earlier=earlier, **options)

    began = now()
    has_declared = path in transport.stable_key_queues
    try:
        return await post(has_declared, None)
    except PhxQueueError as error:
        if error.code != "invalid_argument" or error.field != "stable_keys":
            raise
        is_unknown = error.outcome_unknown
    if has_declared:
        transport.stable_key_queues.discard(path)
    else:
        transport.stable_key_queues.add(path)
    try:
        return await post(not has_declared, began if is_unknown else None)
    except PhxQueueError as error:
        error.outcome_unknown |= is_unknown
        raise
