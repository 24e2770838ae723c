"""The pickles and the recorded errors that releases have written with released_values.py."""

import base64
import json
import pickle
import traceback

import pytest
from released_values import ERRORS, VALUES
from support import ROOT

from phxqueue._workflows.errors import from_record, has_lost_class, to_record

FIXTURES = {
    release: json.loads((ROOT / f"test/fixtures/release_{release}/python_values.json").read_bytes())
    for release in ("0_6_0", "0_7_0", "0_8_0", "1_0_0")
}


def cases(part, releases=FIXTURES):
    return [
        pytest.param(name, value, id=f"{release}-{name}")
        for release in releases
        for name, value in FIXTURES[release][part].items()
    ]


def comparable(value):
    """Errors are equal only to themselves."""
    return type(value), (str(value), repr(vars(value))) if isinstance(value, Exception) else value


def without_omitted(record):
    """Releases before 1.0.0 did not list the attributes that a record lacks."""
    fields = json.loads(record.get("fields", "{}"))
    fields.pop("phxqueue:omitted", None)
    return {**record, "fields": fields}


@pytest.mark.parametrize(("name", "pickled"), cases("pickles", ["0_8_0", "1_0_0"]))
def test_a_released_pickle_loads(name, pickled):
    assert comparable(pickle.loads(base64.b64decode(pickled))) == comparable(VALUES[name])


@pytest.mark.parametrize(("name", "record"), cases("records"))
def test_an_error_has_its_released_record_and_gets_its_class_back(name, record):
    assert without_omitted(to_record(ERRORS[name])) == without_omitted(record)
    assert not has_lost_class(from_record("charge", record))


@pytest.mark.parametrize(("name", "record"), cases("records", ["1_0_0"]))
def test_a_record_lists_what_it_lacks_as_released(name, record):
    assert to_record(ERRORS[name]) == record


def test_a_recorded_error_has_its_released_name_in_a_traceback():
    error = from_record("charge", {"name": "Error", "message": "declined", "retryable": True})
    assert traceback.format_exception_only(error) == ["phxqueue._step_errors.RecordedError: declined\n"]
