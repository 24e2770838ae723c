"""The memory in which a process lists its leases, receives and calls, and which its parent reads.

Writing it needs no system call, and it stays readable after the process has frozen or died. Its file has no name, so
nothing is left behind. Times are those of `_io.now`, which all processes of a machine share.
"""

import enum
import mmap
import os
import struct
import tempfile
import threading
from typing import NamedTuple

from .._platform import prepare_mapping

_TIME = struct.Struct("d")
# The header has three times. The process writes the first, and the parent the others.
_HEARTBEAT, _FENCED_AT, _KEPT_AT, _HEADER_BYTES = 0, 8, 16, 24
_CALL = struct.Struct("Q")
# The fields of `Entry`. The kind is written last.
_ENTRY = struct.Struct("QddII36s64s123sB")
_FIRST_ENTRIES = 64


class Kind(enum.IntEnum):
    """What an entry stands for. An unused one has 0."""

    RECEIVE = 1
    LEASE = 2
    CALL = 3
    TIMED_OUT_CALL = 4


class Entry(NamedTuple):
    """One row of the table."""

    # The number of a call. A lease has that of its handler's call, or 0 before it starts.
    call: int
    # When a call's time ends, and how much of that time makes up for a process or an event loop that was blocked.
    # The lease of a prefetched message is due when its wait for a slot ends. Any other lease has 0.
    due: float
    excused_s: float
    worker: int
    lease_ms: int
    request_id: str
    id: str
    receipt: str
    kind: int


class Table:
    """The side of a process. Any thread may call its methods."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._memory = mmap.mmap(descriptor, _HEADER_BYTES)
        # The offsets of the unused entries.
        self._free: list[int] = []
        self._growing = threading.Lock()

    @property
    def fenced_at(self) -> float:
        """The parent may have released the messages of each receive that began before this time."""
        return float(_TIME.unpack_from(self._memory, _FENCED_AT)[0])

    @property
    def kept_at(self) -> float:
        """When the parent has last extended all leases."""
        return float(_TIME.unpack_from(self._memory, _KEPT_AT)[0])

    def beat(self, time: float) -> None:
        """Shows that the I/O thread runs."""
        _TIME.pack_into(self._memory, _HEARTBEAT, time)

    def add_receive(self, worker: int, request_id: str) -> int:
        """Returns the offset of the new entry, as the other `add` methods do."""
        at = self._take()
        _ENTRY.pack_into(self._memory, at, 0, 0, 0, worker, 0, request_id.encode(), b"", b"", Kind.RECEIVE)
        return at

    def add_lease(self, worker: int, lease_ms: int, request_id: str, id: str, receipt: str) -> int:
        """Adds a lease whose handler has not started."""
        at, texts = self._take(), (request_id.encode(), id.encode(), receipt.encode())
        _ENTRY.pack_into(self._memory, at, 0, 0, 0, worker, lease_ms, *texts, Kind.LEASE)
        return at

    def add_call(self, call: int, due: float) -> int:
        """Adds a call of a handler."""
        at = self._take()
        self.change_call(at, call, due, 0, Kind.CALL)
        return at

    def change_call(self, at: int, call: int, due: float, excused_s: float, kind: Kind) -> None:
        """Replaces the entry of a call."""
        _ENTRY.pack_into(self._memory, at, call, due, excused_s, 0, 0, b"", b"", b"", kind)

    def start_lease(self, at: int, call: int) -> None:
        """Notes which call handles a lease."""
        _CALL.pack_into(self._memory, at, call)

    def set_due(self, at: int, due: float) -> None:
        """Changes when a lease is due."""
        _TIME.pack_into(self._memory, at + _CALL.size, due)

    def remove(self, at: int) -> None:
        """Frees an entry."""
        self._memory[at + _ENTRY.size - 1] = 0
        self._free.append(at)

    def _take(self) -> int:
        while True:
            try:
                return self._free.pop()
            except IndexError:
                self._grow()

    def _grow(self) -> None:
        with self._growing:
            if not self._free:
                old = len(self._memory)
                new = old + max(old - _HEADER_BYTES, _FIRST_ENTRIES * _ENTRY.size)
                prepare_mapping(self._descriptor, new)
                # Another thread may still write through the old mapping, which shows the same file.
                self._memory = mmap.mmap(self._descriptor, new)
                self._free += reversed(range(old, new, _ENTRY.size))


class TableReader:
    """The side of the parent, which creates the table."""

    def __init__(self) -> None:
        if hasattr(os, "memfd_create"):
            # This needs no writable folder.
            self.descriptor = os.memfd_create("phxqueue-pool")
        else:
            with tempfile.TemporaryFile() as file:
                self.descriptor = os.dup(file.fileno())
        try:
            prepare_mapping(self.descriptor, _HEADER_BYTES)
            self._memory = mmap.mmap(self.descriptor, _HEADER_BYTES)
        except OSError:
            os.close(self.descriptor)
            raise

    @property
    def heartbeat(self) -> bytes:
        """A value that changes while the process runs."""
        return self._memory[_HEARTBEAT : _HEARTBEAT + _TIME.size]

    def fence(self, time: float) -> None:
        """Makes the process give back the messages of its receives in progress. Call `read` afterwards."""
        self._write(_FENCED_AT, time)

    def note_extension(self, time: float) -> None:
        """Tells the process that all its leases were extended at this time."""
        self._write(_KEPT_AT, time)

    def read(self) -> list[Entry]:
        """Returns the entries. While the process runs, an entry that it is writing may be missing or incomplete."""
        if (size := self._memory.size()) > len(self._memory):
            self._memory.close()
            self._memory = mmap.mmap(self.descriptor, size)
        data = self._memory[_HEADER_BYTES:]
        rows = (row for row in _ENTRY.iter_unpack(data) if row[-1])
        return [
            Entry._make(each.rstrip(b"\0").decode() if type(each) is bytes else each for each in row) for row in rows
        ]

    def close(self) -> None:
        """Frees the memory."""
        self._memory.close()
        os.close(self.descriptor)

    def _write(self, at: int, time: float) -> None:
        """`pack_into` would clear the bytes first, and the process could read that zero."""
        self._memory[at : at + _TIME.size] = _TIME.pack(time)
