"""Finds changes in the application's source files. It polls, which works on every system and in mounted folders."""

import asyncio
import collections
import contextlib
import importlib.util
import os
import sys
import sysconfig
from pathlib import Path

from .._errors import logger
from .._io import now

# The pause between two scans: the shortest, and as a multiple of the time that a scan takes.
_PAUSE_S_MIN = 0.25
_PAUSE_FACTOR = 5
# The most folders that a scan reads. The pool may have been started in a home folder.
_FOLDERS_MAX = 10_000
_LIBRARY_FOLDERS = {"site-packages", "dist-packages"}
_SKIPPED_FOLDERS = {"__pycache__", "node_modules", *_LIBRARY_FOLDERS}
# These mark a virtual environment, and one of conda.
_ENVIRONMENT_MARKS = {"pyvenv.cfg", "conda-meta"}


def source_folders() -> list[str]:
    """Returns the current folder and those of the import path, without Python's own and the installed packages."""
    standard = Path(sysconfig.get_path("stdlib")).resolve()
    paths = dict.fromkeys(Path(entry).resolve() for entry in ["", *sys.path])
    return [str(each) for each in paths if not each.is_relative_to(standard) and not _LIBRARY_FOLDERS & {*each.parts}]


class Sources:
    """The Python files below some folders. A list of the imported modules would lack one that fails to import."""

    def __init__(self, folders: list[str]) -> None:
        self._folders = folders
        self._has_warned = False
        self._pause_s = _PAUSE_S_MIN
        self._stamps = self._scan()

    async def wait_for_change(self) -> str:
        """Returns the path of a file that has changed."""
        while True:
            await asyncio.sleep(self._pause_s)
            if changed := await asyncio.to_thread(self.take_changes):
                return changed[0]

    def take_changes(self) -> list[str]:
        """Lists the files that were changed, added or removed since the last call, and deletes their bytecode."""
        earlier, self._stamps = self._stamps, self._scan()
        changed = sorted({path for path, _ in earlier.items() ^ self._stamps.items()})
        for path in changed:
            # Python would take it for current if the file has kept its size, and changed twice within a second.
            with contextlib.suppress(OSError):
                os.remove(importlib.util.cache_from_source(path))
        return changed

    def _scan(self) -> dict[str, tuple[int, int]]:
        """Reads the folders breadth first, so that the limit leaves out the deepest."""
        stamps: dict[str, tuple[int, int]] = {}
        began, waiting = now(), collections.deque(self._folders)
        for _ in range(_FOLDERS_MAX):
            if not waiting:
                break
            for entry in self._list(waiting.popleft()):
                # An editor may be replacing the file.
                with contextlib.suppress(OSError):
                    if entry.is_dir(follow_symlinks=False):
                        if entry.name not in _SKIPPED_FOLDERS and entry.path not in self._folders:
                            waiting.append(entry.path)
                    elif entry.name.endswith(".py"):
                        stamps[entry.path] = (entry.stat().st_mtime_ns, entry.stat().st_size)
        if waiting and not self._has_warned:
            self._has_warned = True
            logger.warning("--reload watches only %d folders: start the pool in the application's folder", _FOLDERS_MAX)
        self._pause_s = max(_PAUSE_S_MIN, _PAUSE_FACTOR * (now() - began))
        return stamps

    def _list(self, folder: str) -> list[os.DirEntry[str]]:
        try:
            with os.scandir(folder) as found:
                entries = [entry for entry in found if not entry.name.startswith(".")]
        except OSError:
            return []
        is_environment = any(entry.name in _ENVIRONMENT_MARKS for entry in entries)
        return [] if is_environment and folder not in self._folders else entries
