"""The Python part of bench/claims.ts. It prints the claims per second of each round as JSON."""

import contextlib
import json
import sys
import time
import uuid

import psycopg
from psycopg_pool import ConnectionPool

import phxqueue
from phxqueue.postgres import claim


def book(tx):
    tx.execute("insert into bookings values (%s)", ["note"])


def measure(forms, queue, rounds, claims):
    rates = {form.__name__: [] for form in forms}
    for number in range(rounds):
        queue.send(number)
        [message] = queue.receive(wait_ms=10_000)
        for form in forms if number % 2 else reversed(forms):
            start = time.perf_counter()
            for _ in range(claims):
                form(message)
            rates[form.__name__].append(claims / (time.perf_counter() - start))
        message.ack()
    return rates


def forms_on_connection(tx, block):
    def with_work(message):
        with block():
            claim(tx, message, uuid.uuid4().hex, work=book)

    def without_work(message):
        with tx.transaction():
            if claim(tx, message, uuid.uuid4().hex):
                book(tx)

    return [with_work, without_work]


def forms_on_pool(pool):
    def in_own(message):
        claim(pool, message, uuid.uuid4().hex, work=book)

    def in_callers(message):
        with pool.connection() as tx, tx.transaction():
            claim(tx, message, uuid.uuid4().hex, work=book)

    return [in_own, in_callers]


if __name__ == "__main__":
    database, url, *counts = sys.argv[1:]
    with psycopg.connect(database) as tx, ConnectionPool(database, min_size=1) as pool, phxqueue.connect(url) as client:
        blocks = {"psycopg, idle": contextlib.nullcontext, "psycopg, in a block": tx.transaction}
        arguments = (client.queue("claims"), *map(int, counts))
        cases = {name: measure(forms_on_connection(tx, block), *arguments) for name, block in blocks.items()}
        print(json.dumps({"cases": cases, "pool": measure(forms_on_pool(pool), *arguments)}))
