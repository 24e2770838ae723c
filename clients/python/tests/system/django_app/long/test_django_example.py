"""The project in examples/django_shop, copied out of the checkout and run as its guide says."""

import shutil
import signal
import socket

import pytest
from postgres_server import connect, drop_connections
from support import DJANGO_EXAMPLE, IS_SOAK, until

CUSTOMERS = 100 if IS_SOAK else 15
ORDERS = 10 * CUSTOMERS

# It runs in `manage.py shell`, and goes through the views.
CUSTOMER = f"""
from django.test import Client
web = Client(headers={{"host": "127.0.0.1"}})
for number in range({ORDERS}):
    assert web.post("/orders", {{"customer": f"c-{{number % {CUSTOMERS}}}", "cents": 100}}).status_code == 202
web.post("/orders", {{"customer": "c-0", "cents": 2_000_000}})
"""
ACCOUNTANT = """
import time
from django.test import Client
web = Client(headers={"host": "127.0.0.1"})
path = "/totals/" + web.post("/customers/c-0/total").json()["result_id"]
for _ in range(2_400):
    if (total := web.get(path).json())["status"] not in ("READY", "RUNNING"):
        break
    time.sleep(0.05)
print(total, "dead letters:", web.get("/backlog").json()["dead"])
"""


@pytest.fixture
def manage(start, admin, tmp_path):
    """Returns a function that starts manage.py of the copy, for the database `shop`."""
    folder = shutil.copytree(DJANGO_EXAMPLE, tmp_path / "django_shop")
    admin.execute("create database shop")
    yield lambda *arguments, **env: start("manage.py", *arguments, cwd=folder, DJANGO_SETTINGS_MODULE=None, **env)
    admin.execute("drop database shop with (force)")


def test_each_order_is_booked_once_while_the_database_drops_all_connections_twice(manage, postgres):
    assert manage("migrate").wait() == 0
    assert manage("shell", "-c", CUSTOMER).wait() == 0
    with connect({**postgres, "PGDATABASE": "shop"}) as shop:

        def count(rows):
            return shop.execute(f"select count(*) from {rows}").fetchone()[0]

        # A trigger holds the handlers at one and at two thirds of the orders, so that the drops hit open transactions.
        shop.execute(
            f"""create function hold() returns trigger language plpgsql as $$ begin
              perform pg_advisory_xact_lock_shared(new.order_id * 3 / {ORDERS}); return new; end $$;
            create trigger hold after insert on shop_booking for each row execute function hold();
            select pg_advisory_lock(1), pg_advisory_lock(2)"""
        )
        pool = manage("phxqueue_work")
        for third in (1, 2):
            waiting = f"pg_locks where locktype = 'advisory' and classid = 0 and objid = {third} and not granted"
            until(lambda rows=waiting: count(rows) > 0)
            assert drop_connections(shop) > 0
            shop.execute("select pg_advisory_unlock(%s)", [third])
        until(lambda: count("shop_order where state = 'placed'") == 0)
        assert count("shop_booking") == count("(select distinct order_id from shop_booking) orders") == ORDERS
        assert count("shop_order where state = 'failed'") == 1
    assert "django.db.utils.OperationalError" in pool.output.read_text()
    assert (accountant := manage("shell", "-c", ACCOUNTANT)).wait() == 0
    assert "{'status': 'SUCCESSFUL', 'cents': 1000} dead letters: 1" in accountant.output.read_text()
    pool.send_signal(signal.SIGTERM)
    assert pool.wait() == 0


def test_the_tests_of_the_example_pass_without_a_server(manage):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert (tests := manage("test", PHXQUEUE_URL=f"http://127.0.0.1:{closed.getsockname()[1]}")).wait() == 0
    assert "Ran 4 tests" in tests.output.read_text()
    assert manage("makemigrations", "--check").wait() == 0
