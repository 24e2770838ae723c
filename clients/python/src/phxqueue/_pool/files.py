"""Reads the pool's files and environment variables as the command `phxqueue` does, so that both can share them."""

import os
import re
import ssl
import sys
from pathlib import Path

from .._errors import argument_error

_QUOTED = re.compile(r"""(?:"(.*?)"|'(.*?)'|“(.*?)”)(?:\s+#.*)?""", re.DOTALL)
CONNECTION_FLAGS = {"url": "PHXQUEUE_URL", "api_key_file": "PHXQUEUE_API_KEY_FILE", "ca_file": "PHXQUEUE_CA_FILE"}
"""The flags that say how to reach the cluster, each with the variable that gives its default."""


def clean_value(typed: str) -> str:
    """Removes surrounding white space, one pair of quotes, and a comment that begins with " # "."""
    quoted = _QUOTED.fullmatch(text := typed.strip())
    return ("".join(quoted.groups("")) if quoted else re.sub(r"\s+#\s.*$", "", text)).strip()


def read_variable(name: str) -> str | None:
    """Returns the cleaned value of an environment variable, or None if it is unset or empty."""
    return clean_value(os.environ.get(name, "")) or None


def pass_flags_on(options: object) -> list[str]:
    """Returns the interpreter's options for `given_flag`. A process has those before it imports any module."""
    values = {name: getattr(options, name) for name in CONNECTION_FLAGS}
    given = [name for name, value in values.items() if value and value != read_variable(CONNECTION_FLAGS[name])]
    return [f"-Xphxqueue_{name}={values[name]}" for name in given]


def given_flag(name: str) -> str | None:
    """In a process of a pool, returns the value that the pool's command line has given one of `CONNECTION_FLAGS`."""
    value: str | None = sys._xoptions.get(f"phxqueue_{name}")
    return value


def read_key(path: str) -> str:
    """Returns the API key in a file, without its quotes and comments."""
    lines = [line for line in _lines_of(_read("--api-key-file", path)) if line and not line.startswith("#")]
    if key := "\n".join(map(clean_value, lines)):
        return key
    raise argument_error(f"the file of --api-key-file is empty: {path}")


def read_authorities(path: str) -> ssl.SSLContext:
    """Returns TLS settings that trust the certificates of a PEM or DER file."""
    data = _read("--ca-file", path)
    text = "\n".join(line for line in _lines_of(data) if line.isascii())
    try:
        # Without any data, Python would trust the system's authorities.
        return ssl.create_default_context(cadata=text if "-----BEGIN" in text else data or b"\0")
    except ssl.SSLError as cause:
        raise argument_error(f"the file of --ca-file holds no valid certificate: {path}") from cause


def _read(flag: str, path: str) -> bytes:
    try:
        return Path(path if os.path.exists(path) else os.path.expanduser(clean_value(path))).read_bytes()
    except OSError as cause:
        raise argument_error(f"cannot read the file of {flag}: {cause}") from cause


def _lines_of(data: bytes) -> list[str]:
    """Windows PowerShell writes UTF-16. Without a byte order mark, the zero bytes of ASCII reveal it."""
    encoding = "utf-8"
    if re.match(rb"\xff\xfe|([^\0]\0){2}", data):
        encoding = "utf-16-le"
    elif re.match(rb"\xfe\xff|(\0[^\0]){2}", data):
        encoding = "utf-16-be"
    text = data.decode(encoding, errors="replace").removeprefix("\ufeff").removesuffix("\ufffd")
    return [line.strip() for line in text.splitlines()]
