"""Keeps the modules of public classes importable under their paths in release 0.6.0, because pickles name them."""

import sys

from ._sending import sender
from ._workflows import calls, children, error_fields, errors, steps
from ._working import message

_MODULES = {
    "_message": message,
    "_sender": sender,
    "_step_calls": calls,
    "_step_children": children,
    "_step_error_fields": error_fields,
    "_step_errors": errors,
    "_steps": steps,
}

for _name, _module in _MODULES.items():
    sys.modules[f"{__package__}.{_name}"] = _module
    setattr(sys.modules[__package__], _name, _module)
