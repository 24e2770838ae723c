"""An order whose steps declare undos, and the providers that keep its ledger."""

import asyncio
import threading

from flows import done
from support import TIMEOUT_S

import phxqueue

STEPS = ("charge", "reserve", "ship")
UNDOS = {"charge": "refund", "reserve": "release"}
AT_ONCE = {"max_attempts": 2, "backoff_min_ms": 0, "backoff_max_ms": 0}


class Refused(phxqueue.NonRetryableError):
    pass


class Providers:
    """They act once for each key. `hooks` has functions that run after a request has arrived, by its name."""

    def __init__(self):
        self.log, self.live, self.contexts, self.hooks = [], {}, {}, {}
        self._keys = set()

    def action(self, name):
        def act(context):
            self._arrive(name, context)
            if context.idempotency_key not in self._keys:
                self._keys.add(context.idempotency_key)
                self.live[context.idempotency_key] = name
                self.log.append(name)
            self._call_hook(f"after {name}", context)
            return f"{name} id"

        return act

    def undo(self, name):
        def undo(context):
            self._arrive(name, context)
            if self.live.pop(context.action_key, None):
                self.log.append(name)
            self._call_hook(f"after {name}", context)
            # The value of an undo is not recorded, so it need not be JSON.
            return object()

        return undo

    def run(self, step, name, **options):
        """Calls a step with its undo, or as a final one if it has none."""
        declared = {"undo": self.undo(UNDOS[name])} if name in UNDOS else {"final": True}
        return step.run(name, self.action(name), **declared, **options)

    def handler(self, *, waits=False, **options):
        async def handle(message):
            for name in STEPS:
                if waits and name == "ship":
                    await done(message.step.wait_for("packed"))
                await done(self.run(message.step, name, **options))

        return handle

    def fail(self, point, error):
        def hook(_):
            raise error

        self.hooks[point] = hook

    def _arrive(self, name, context):
        self.contexts.setdefault(name, []).append(context)
        self._call_hook(name, context)

    def _call_hook(self, point, context):
        if hook := self.hooks.get(point):
            hook(context)


class Gate:
    """Holds its first caller until the test opens it."""

    def __init__(self):
        self._reached, self._opened = threading.Event(), threading.Event()

    def __call__(self, _=None):
        if not self._reached.is_set():
            self._reached.set()
            assert self._opened.wait(TIMEOUT_S)

    def until_reached(self):
        assert self._reached.wait(TIMEOUT_S)

    def open(self):
        self._opened.set()


def in_background(form, function):
    """Returns an action or an undo that may block without blocking an event loop."""
    return (lambda context: asyncio.to_thread(function, context)) if form == "asyncio" else function
