"""The pool of processes behind `python -m phxqueue work`.

The parent (`parent`, `child`, `rescue`, `health`, `reloader`, `sources`) imports nothing of the application. Each
process (`process`, `loading`, `hooks`, `main_loop`, `supervision`, `turns`, `calls`) runs one worker for each handler.
The two sides exchange messages over a socket (`protocol`), and share a table (`table`) that the parent can read even if
a handler holds the GIL.
"""
