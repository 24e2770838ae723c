"""The Python client of PhxQueue. Start with `connect`, or with `connect_async` in asyncio."""

from ._bodies import BYTES, JSON, TEXT, BatchMessage, Codec, GroupStatus, MessageOptions, RetryOptions, StoredMessage
from ._client import AsyncClient, Client, ConnectOptions, connect, connect_async
from ._errors import NonRetryableError, PhxQueueError, StepLimitError, Suspended
from ._group import AsyncGroup, Group
from ._handlers import Handlers
from ._message import AsyncMessage, Message
from ._queue import AsyncQueue, AsyncWorker, Queue, Worker
from ._sender import SendBatchError, SentMessage
from ._step_calls import StepContext
from ._step_children import AsyncJoined, Child, Joined
from ._step_errors import StepFailedError
from ._steps import AsyncStep, Signal, Step

__all__ = [
    "BYTES",
    "JSON",
    "TEXT",
    "AsyncClient",
    "AsyncGroup",
    "AsyncJoined",
    "AsyncMessage",
    "AsyncQueue",
    "AsyncStep",
    "AsyncWorker",
    "BatchMessage",
    "Child",
    "Client",
    "Codec",
    "ConnectOptions",
    "Group",
    "GroupStatus",
    "Handlers",
    "Joined",
    "Message",
    "MessageOptions",
    "NonRetryableError",
    "PhxQueueError",
    "Queue",
    "RetryOptions",
    "SendBatchError",
    "SentMessage",
    "Signal",
    "Step",
    "StepContext",
    "StepFailedError",
    "StepLimitError",
    "StoredMessage",
    "Suspended",
    "Worker",
    "connect",
    "connect_async",
]
