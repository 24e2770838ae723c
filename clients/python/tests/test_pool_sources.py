"""The files that `--reload` watches."""

import json
import os
import py_compile
from pathlib import Path

import pytest

from phxqueue._pool import sources
from phxqueue._pool.sources import Sources, source_folders


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return str(path)


def test_a_file_that_is_added_changed_or_removed_is_reported_once(tmp_path):
    watched, path = Sources([str(tmp_path), str(tmp_path / "missing")]), tmp_path / "shop/jobs.py"
    for change in (lambda: write(path), lambda: write(path, "x = 1"), lambda: os.utime(path, (1, 1)), path.unlink):
        change()
        assert watched.take_changes() == [str(path)]
        assert watched.take_changes() == []


def test_libraries_and_other_files_are_ignored(tmp_path):
    watched = Sources([str(tmp_path)])
    for name in ("log.txt", ".#jobs.py", ".git/a.py", "node_modules/a.py", "env/pyvenv.cfg", "env/bin/a.py"):
        write(tmp_path / name)
    assert watched.take_changes() == []


def test_the_bytecode_of_a_changed_file_is_deleted(tmp_path):
    bytecode = py_compile.compile(path := write(tmp_path / "jobs.py"))
    watched = Sources([str(tmp_path)])
    os.utime(path, (1, 1))
    watched.take_changes()
    assert not os.path.exists(bytecode)


def test_the_deepest_folders_of_a_huge_tree_are_left_out_with_one_warning(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(sources, "_FOLDERS_MAX", 2)
    watched = Sources([str(tmp_path)])
    near, _ = write(tmp_path / "a/near.py"), write(tmp_path / "a/b/far.py")
    assert [watched.take_changes(), watched.take_changes()] == [[near], []]
    assert caplog.text.count("watches only 2 folders") == 1


def test_the_import_path_is_watched_without_the_libraries(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    folders = set(map(Path, source_folders()))
    assert folders >= {Path.cwd(), tmp_path}
    assert not folders & {Path(module.__file__).resolve().parents[1] for module in (json, pytest)}
