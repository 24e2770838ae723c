"""Runs the scheduler's text traces, which the Node.js client runs too. Their README explains their lines."""

import asyncio
import contextlib
import functools
import json
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest
from flows import DAY_MS
from support import ROOT, TIMEOUT_MS, TIMEOUT_S

import phxqueue

TRACES = sorted((ROOT / "test/sdk/workflows/traces").glob("*.txt"))
assert TRACES
# The fields of a request that a trace shows.
FIELDS = ("name", "value", "begin", "then", "attempt", "for", "pending", "start_only", "dead")
# A wrong client gets this long to show an event too many. A correct one passes with any value.
SURPLUS_S = 0.005

Json = dict[str, Any]


def parse(text: str) -> tuple[str, list[tuple[str, list[str]]]]:
    """Returns the program, and each line that the test causes with the lines with which the client must respond."""
    first, *lines = [line for line in text.splitlines() if line and not line.startswith("#")]
    exchanges: list[tuple[str, list[str]]] = []
    for line in lines:
        if line.startswith("> "):
            exchanges.append((line[2:], []))
        else:
            exchanges[-1][1].append(line.strip())
    return first.removeprefix("handler: "), exchanges


def show(field: object) -> str:
    """An object stands for the step that it names."""
    if isinstance(field, list):
        return ",".join(map(show, field))
    if isinstance(field, dict):
        return show(field["name"])
    return field if isinstance(field, str) else json.dumps(field)


def by_actor(lines: list[str]) -> list[str]:
    """A request travels, so only the events of one actor have a certain order."""
    return sorted(lines, key=lambda line: line.split()[0])


def take(in_progress: dict[str, asyncio.Future[str]], words: str) -> asyncio.Future[str]:
    """Removes and returns the entry whose key begins with these words."""
    keys = [key for key in in_progress if f"{key} ".startswith(f"{words} ")]
    assert keys, f'"{words}" is not in progress'
    return in_progress.pop(keys[0])


class Player:
    """Plays the server and the application, and lists what the client does."""

    def __init__(self, program: str) -> None:
        self._program = program
        self._events: list[str] = []
        self._changed = asyncio.Event()
        self._journal: list[Json] = []
        self._receipts = 0
        self._deliveries: asyncio.Queue[Json] = asyncio.Queue()
        self._requests: dict[str, asyncio.Future[str]] = {}
        self._actions: dict[str, asyncio.Future[str]] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answers the requests of one connection."""
        ends = (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError)
        with contextlib.closing(writer), contextlib.suppress(*ends):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = dict(line.lower().split(": ", 1) for line in lines)
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                reply = await self._reply_to(first.split()[1], json.loads(body or "{}"))
                text = json.dumps(reply)
                head = f"HTTP/1.1 {reply.get('status', 200)} Scripted\r\ncontent-type: application/json"
                writer.write(f"{head}\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())

    async def handle(self, message: phxqueue.AsyncMessage[Any]) -> None:
        """Runs the program of a trace."""

        async def run_branch(branch: str) -> None:
            for call in branch.split(" then "):
                await self._call(message, call)

        try:
            for stage in self._program.split(", "):
                branches = [run_branch(branch) for branch in stage.split(" & ")]
                await (branches[0] if len(branches) == 1 else asyncio.gather(*branches))
        except Exception:
            self._note("handler throws")
            raise
        self._note("handler returns")

    def cause(self, line: str) -> None:
        """Makes a line of a trace happen."""
        actor, word, *rest = line.split(" ")
        text = " ".join(rest)
        if actor == "journal":
            self._journal.append(json.loads(text))
        elif line == "server delivers":
            self._deliver()
        elif actor == "server":
            request, reply = text.split(" with ")
            take(self._requests, request).set_result(reply)
        else:
            take(self._actions, f"{actor} {word}").set_result(text)

    async def take_events(self, expected: list[str]) -> list[str]:
        """Returns the new events, once there are as many as expected or one of them is wrong."""
        with contextlib.suppress(asyncio.TimeoutError):
            while len(self._events) < len(expected) and set(self._events) <= set(expected):
                self._changed.clear()
                await asyncio.wait_for(self._changed.wait(), TIMEOUT_S / 4)
        await asyncio.sleep(SURPLUS_S)
        events, self._events = self._events, []
        return events

    def _note(self, event: str) -> None:
        self._events.append(event)
        self._changed.set()

    def _deliver(self) -> None:
        self._receipts += 1
        steps, self._journal = self._journal, []
        message = {"id": "id", "body": "1", "headers": {}, "attempt": 1, "isolate": False}
        self._deliveries.put_nowait({**message, "receipt": f"r{self._receipts}", "steps": steps})

    async def _reply_to(self, path: str, body: Json) -> Json:
        route = "".join(path.split("/")[4:5])
        if not route:
            return {"feature_level": 9, "queues": []}
        if route == "receive":
            # A worker that closes repeats its receive without a wait, in case that has leased something.
            messages = [await self._deliveries.get()] if body["wait_ms"] else []
            return {"messages": messages, "lease_ms": 10 * TIMEOUT_MS}
        # Timers cause these requests.
        if route == "watch":
            await asyncio.Future()
        accepted = {"results": [{"ok": True}]}
        if route in ("extend", "running-steps"):
            return accepted
        # After a failure, Node.js records the start of a plain step beside its next request, and Python before it.
        if "begin" in body and "action_key" not in body["begin"]:
            return {}
        request = " ".join([route, *(f"{key}={show(body[key])}" for key in FIELDS if body.get(key))])
        self._note(f"worker sends {request}")
        if route in ("ack", "nack", "release"):
            return accepted
        answer = self._requests[request] = asyncio.Future()
        return dict(json.loads(await answer))

    async def _call(self, message: phxqueue.AsyncMessage[Any], call: str) -> None:
        head, *options = call.split(" with ")
        kind, _, name = head.partition(" ")
        try:
            value = await self._start(message, kind, name, options)
        except Exception:
            if "catch" not in options:
                raise
            self._note(f"handler catches {name}")
        else:
            self._note(f"handler gets {name}" if value is None else f"handler gets {name} = {value}")

    def _start(self, message: phxqueue.AsyncMessage[Any], kind: str, name: str, options: list[str]) -> Awaitable[Any]:
        step = message.step
        if kind == "sleep":
            return step.sleep(name, DAY_MS)
        if kind == "signal":
            return step.wait_for(name)
        if kind == "continue":
            return step.continue_as_new()
        assert kind == "run"
        run_options: Json = {}
        if "retry" in options:
            run_options["retry"] = {"backoff_min_ms": DAY_MS}
        if "undo" in options:
            run_options["undo"] = functools.partial(self._act, f"undo {name}")
        return step.run(name, functools.partial(self._act, f"action {name}"), **run_options)

    async def _act(self, action: str) -> object:
        end = self._actions[action] = asyncio.Future()
        self._note(f"{action} starts")
        how, _, value = (await end).partition(" ")
        if how == "throws":
            raise RuntimeError("unavailable")
        if how == "refuses":
            raise phxqueue.NonRetryableError("declined")
        return json.loads(value or "null")


async def follow(trace: Path) -> None:
    program, exchanges = parse(trace.read_text(encoding="utf-8"))
    player = Player(program)
    with contextlib.closing(await asyncio.start_server(player.serve, "127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        client = phxqueue.connect_async(url, timeout_ms=TIMEOUT_MS, failover_ms=TIMEOUT_MS)
        try:
            worker = client.queue("any").work(player.handle, concurrency=1, on_error=lambda *_: None)
            for number, (cause, effects) in enumerate(exchanges, 1):
                player.cause(cause)
                assert by_actor(await player.take_events(effects)) == by_actor(effects), (
                    f"after event {number}: {cause}"
                )
            await worker.close()
            assert await player.take_events([]) == [], "after the last event"
        finally:
            await client.close(timeout_ms=0)


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace.stem)
def test_the_scheduler_follows(trace: Path) -> None:
    asyncio.run(follow(trace))
