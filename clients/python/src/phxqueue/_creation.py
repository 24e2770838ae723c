"""Creates queues and groups, which may exist already. Its coroutines run on the I/O thread."""

from ._errors import PhxQueueError, is_too_old, refuse_or_warn
from ._io import backoff, now
from ._json import Json, to_json
from ._limits import check_name
from ._transport.transport import Transport


async def create_queue(transport: Transport, path: str, if_exists: str, settings: Json) -> None:
    """See `Client.create_queue`."""
    until = now() + transport.timeout_s
    for pause_s in backoff():
        try:
            await _put_queue(transport, path, settings)
            return
        except PhxQueueError as error:
            if if_exists == "fail" or error.code != "queue_exists":
                raise
            difference = error
        try:
            if if_exists == "keep":
                await _keep_queue(transport, path, difference)
            else:
                await _update_queue(transport, path, settings)
            return
        except PhxQueueError as error:
            if error.code != "queue_not_found" or now() >= until:
                raise
        # Another process is still creating the queue, or has deleted it meanwhile.
        await transport.pause(pause_s)


async def create_group(transport: Transport, queue_path: str, name: str, fields: Json) -> Json:
    """See `Group.create`. Without `if_exists`, the removal of an override is a probable mistake."""

    async def put(fields: Json) -> Json:
        return await transport.request("PUT", f"{queue_path}/groups/{name}", to_json(fields))

    if "if_exists" in fields:
        # A server before release 0.5.0 replaces, and does not know the field.
        return await put({field: each for field, each in fields.items() if (field, each) != ("if_exists", "replace")})
    if transport.is_strict:
        queue = await _find_queue(transport, queue_path) or {"groups": []}
        group: Json = next((each for each in queue["groups"] if each["name"] == name), {})
        # The server keeps `strict_order` unless a request names it.
        if removed := sorted(_overrides_of(group, queue).keys() - fields.keys() - {"strict_order"}):
            _report_removal(name, removed, is_strict=True)
        try:
            # This also keeps an override that equals the queue's setting, or that another process has just added.
            return await put({**fields, "if_exists": "update"})
        except PhxQueueError as error:
            if not is_too_old(error):
                raise
    info = await put(fields)
    if removed := info.get("removed_overrides", []):
        _report_removal(name, removed, is_strict=False)
    return info


async def _put_queue(transport: Transport, path: str, settings: Json) -> None:
    """The server creates or compares in one step, so no other process can come between the two."""
    # An existing queue is confirmed even while the catalog's store is down, but only by a request that matches it.
    if transport.is_strict and "stable_keys" not in settings and await _find_queue(transport, path) is None:
        try:
            await transport.request("PUT", path, to_json({**settings, "stable_keys": True}))
            return
        except PhxQueueError as error:
            if error.code != "queue_exists" and not is_too_old(error):
                raise
    await transport.request("PUT", path, to_json(settings))


async def _find_queue(transport: Transport, path: str) -> Json | None:
    try:
        return await transport.request("GET", path)
    except PhxQueueError as error:
        if error.code != "queue_not_found":
            raise
        return None


async def _keep_queue(transport: Transport, path: str, difference: PhxQueueError) -> None:
    name = (await transport.request("GET", path))["name"]
    setting = difference.field or "settings"
    problem = f'if_exists="keep" does not apply the given {setting} to the existing queue "{name}"'
    refuse_or_warn(transport.is_strict, f'{problem}: use if_exists="update", or leave out what differs')


async def _update_queue(transport: Transport, path: str, settings: Json) -> None:
    changes = {name: value for name, value in settings.items() if name not in ("groups", "stores")}
    info = await transport.request("PATCH", path, to_json(changes))
    existing = {group["name"] for group in info["groups"]}
    for given in settings.get("groups", []):
        group = given if isinstance(given, dict) else {"name": given}
        # Creating a group that exists would remove the settings that it overrides.
        if (name := check_name(group["name"])) not in existing:
            await transport.request("PUT", f"{path}/groups/{name}", to_json(_overrides_of(group, info)))


def _overrides_of(group: Json, queue: Json) -> Json:
    """A group in a reply has all settings in effect, and overrides those that differ from its queue's."""
    shared = (group.keys() & queue.keys()) - {"name", "counts_error"}
    return {setting: group[setting] for setting in shared if group[setting] != queue[setting]}


def _report_removal(group: str, removed: list[str], *, is_strict: bool) -> None:
    remedy = 'use group.update, or if_exists="update"'
    refusal = f'group.create would remove the overrides {removed} of {group}: {remedy} or "replace"'
    warning = f"group.create has removed the overrides {removed} of {group}: {remedy}"
    refuse_or_warn(is_strict, refusal, warning=warning, once=False)
