"""The pickles and the recorded errors that release 0.6.0 has written with released_values.py."""

import base64
import json
import pickle
import traceback

import pytest
from released_values import ERRORS, VALUES
from support import ROOT

from phxqueue._workflows.errors import from_record, has_lost_class, to_record

FIXTURE = json.loads((ROOT / "test/fixtures/release_0_6_0/python_values.json").read_bytes())


def comparable(value):
    """Errors are equal only to themselves."""
    return type(value), (str(value), repr(vars(value))) if isinstance(value, Exception) else value


@pytest.mark.parametrize("name", FIXTURE["pickles"])
def test_a_released_pickle_loads(name):
    assert comparable(pickle.loads(base64.b64decode(FIXTURE["pickles"][name]))) == comparable(VALUES[name])


@pytest.mark.parametrize("name", FIXTURE["records"])
def test_an_error_has_its_released_record_and_gets_its_class_back(name):
    record = FIXTURE["records"][name]
    assert to_record(ERRORS[name]) == record
    assert not has_lost_class(from_record("charge", record))


def test_a_recorded_error_has_its_released_name_in_a_traceback():
    error = from_record("charge", {"name": "Error", "message": "declined", "retryable": True})
    assert traceback.format_exception_only(error) == ["phxqueue._step_errors.RecordedError: declined\n"]
