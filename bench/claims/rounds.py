"""The Python part of bench/claims.ts. It prints the claims per second of each round as JSON."""

import contextlib
import json
import sys
import time
import uuid

import psycopg

import phxqueue
from phxqueue.postgres import claim


def measure(tx, queue, block, rounds, claims):
    def book():
        tx.execute("insert into bookings values (%s)", ["note"])

    def with_work(message):
        with block():
            claim(tx, message, uuid.uuid4().hex, work=book)

    def without_work(message):
        with tx.transaction():
            if claim(tx, message, uuid.uuid4().hex):
                book()

    rates = {"with_work": [], "without_work": []}
    for number in range(rounds):
        queue.send(number)
        [message] = queue.receive(wait_ms=10_000)
        for form in (with_work, without_work) if number % 2 else (without_work, with_work):
            start = time.perf_counter()
            for _ in range(claims):
                form(message)
            rates[form.__name__].append(claims / (time.perf_counter() - start))
        message.ack()
    return rates


if __name__ == "__main__":
    database, url, *counts = sys.argv[1:]
    with psycopg.connect(database) as tx, phxqueue.connect(url) as client:
        blocks = {"psycopg, idle": contextlib.nullcontext, "psycopg, in a block": tx.transaction}
        queue = client.queue("claims")
        print(json.dumps({name: measure(tx, queue, block, *map(int, counts)) for name, block in blocks.items()}))
