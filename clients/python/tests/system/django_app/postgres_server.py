"""A real PostgreSQL server on loopback, with a temporary data folder, a free port and a random password."""

import contextlib
import glob
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
import uuid
from pathlib import Path

import psycopg
from support import until

# Debian keeps the server's programs out of the PATH.
POSTGRES = max(glob.glob("/usr/lib/postgresql/*/bin/postgres"), default=None) or shutil.which("postgres")


@contextlib.contextmanager
def running_postgres():
    """Yields the variables with which libpq finds the server."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    variables = {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres", "PGPASSWORD": uuid.uuid4().hex}
    with tempfile.TemporaryDirectory(prefix="phxqueue-postgres-") as folder:
        as_user = {"cwd": folder, "stdout": subprocess.DEVNULL}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            as_user |= {"user": nobody.pw_uid, "group": nobody.pw_gid}
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
        Path(folder, "password").write_text(variables["PGPASSWORD"])
        flags = ["--username=postgres", "--auth=md5", "--pwfile=password", "--no-sync", "--no-locale", "-EUTF8"]
        subprocess.run([Path(POSTGRES).with_name("initdb"), *flags, "data"], check=True, **as_user)
        command = [POSTGRES, "-D", "data", "-F", "-h", "127.0.0.1", "-k", "", "-p", str(port)]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL, **as_user) as server:
            try:
                until(lambda: _answers(variables))
                yield variables
            finally:
                server.send_signal(signal.SIGQUIT)


def connect(variables):
    names = {"host": "PGHOST", "port": "PGPORT", "user": "PGUSER", "password": "PGPASSWORD"}
    options = {name: variables[variable] for name, variable in names.items()}
    return psycopg.connect(dbname=variables.get("PGDATABASE", "postgres"), autocommit=True, **options)


def drop_connections(admin):
    """Ends every other connection to the database, and returns their number once they are gone."""
    others = "from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()"
    pids = [pid for pid, _ in admin.execute(f"select pid, pg_terminate_backend(pid) {others}")]
    until(lambda: admin.execute(f"select 1 {others} and pid = any(%s)", [pids]).fetchone() is None)
    return len(pids)


def _answers(variables):
    with contextlib.suppress(psycopg.OperationalError), connect(variables):
        return True
    return False
