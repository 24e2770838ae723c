"""Runs the programs of docs/guide/python-workflows.md."""

import re
import sys
import types
from pathlib import Path
from unittest.mock import Mock

import pytest

from phxqueue import NonRetryableError
from phxqueue.testing import until_idle

PAGE = Path(__file__).parents[3] / "docs/guide/python-workflows.md"
BLOCKS = dict(re.findall(r"^```python\n# (\w+)\.py\n(.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE))


@pytest.fixture
def flow_is_strict():
    return True


@pytest.fixture
def modules(monkeypatch):
    providers = Mock()
    monkeypatch.setitem(sys.modules, "providers", providers)
    for name, code in BLOCKS.items():
        monkeypatch.setitem(sys.modules, name, module := types.ModuleType(name))
        exec(code, vars(module))
    return types.SimpleNamespace(providers=providers, **{name: sys.modules[name] for name in BLOCKS})


def test_every_program_of_the_page_is_run():
    assert len(BLOCKS) == PAGE.read_text().count("```python")
    assert list(BLOCKS) == ["trips", "test_trips", "subscriptions"]


@pytest.mark.parametrize("name", re.findall(r"^def (test_\w+)", BLOCKS["test_trips"], re.MULTILINE))
def test_the_tests_of_the_page_pass(flow, modules, name):
    getattr(modules.test_trips, name)(phxqueue_client=flow.client)


def test_an_aborted_trip_cancels_both_bookings(flow, modules):
    airline, hotels = modules.providers.airline, modules.providers.hotels
    for provider in (airline, hotels):
        provider.book.return_value, provider.cancel.return_value = {"reference": "R", "price": 1}, None
    trips = modules.trips.start(flow.client)
    sent = trips.send({"id": "T-1", "city": "Lisbon"})
    until_idle(flow.client)
    trips.abort(sent.id)
    until_idle(flow.client)
    assert trips.get(sent.id)["groups"][0]["outcome"] == "aborted"
    assert (airline.cancel.call_count, hotels.cancel.call_count) == (1, 1)


def test_a_trip_that_is_aborted_after_a_lost_reply_cancels_its_flight(flow, modules):
    airline, hotels = modules.providers.airline, modules.providers.hotels
    airline.book.side_effect, airline.cancel.return_value, hotels.cancel.return_value = TimeoutError, None, None
    trips = modules.trips.start(flow.client)
    sent = trips.send({"id": "T-1", "city": "Lisbon"})
    until_idle(flow.client)
    trips.abort(sent.id)
    until_idle(flow.client)
    airline.cancel.assert_called_once_with(trip_id="T-1")


def test_a_failed_trip_that_is_aborted_during_its_clean_up_cancels_both_bookings(flow, modules):
    airline, hotels = modules.providers.airline, modules.providers.hotels
    airline.book.return_value, airline.cancel.return_value = {"reference": "R", "price": 1}, None
    hotels.book.side_effect = NonRetryableError("no room")
    trips = modules.trips.start(flow.client)
    hotels.cancel.side_effect = lambda trip_id: trips.abort(dedup_id=trip_id)["id"]
    trips.send({"id": "T-1", "city": "Lisbon"}, dedup_id="T-1")
    until_idle(flow.client)
    assert (airline.cancel.call_count, hotels.cancel.call_count) == (1, 1)


def test_a_failed_trip_is_booked_again_under_new_keys(flow, modules):
    airline, hotels = modules.providers.airline, modules.providers.hotels
    airline.book.return_value, airline.cancel.return_value = {"reference": "R", "price": 1}, None
    hotels.book.side_effect, hotels.cancel.return_value = NonRetryableError("no room"), None
    trips = modules.trips.start(flow.client)
    sent = trips.send({"id": "T-1", "city": "Lisbon"})
    until_idle(flow.client)
    trips.redrive_dead_letters(ids=[sent.id], from_step="flight", new_keys=True)
    until_idle(flow.client)
    for provider in (airline, hotels):
        assert len({call.kwargs["key"] for call in provider.book.call_args_list}) == 2


def test_a_subscription_bills_each_month_until_it_is_cancelled(flow, modules):
    months = []
    flow.client.create_queue("invoices").work(lambda invoice: months.append(invoice.body["month"]))
    flow.client.create_queue("parcels").work(lambda _: None)
    flow.run(modules.subscriptions.renew)
    flow.skip()
    flow.queue.signal(flow.sent.id, "cancel", id="request")
    assert (flow.settle()["result"], months, flow.errors) == ("2", [1, 2], [])
