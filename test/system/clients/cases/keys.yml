- title: a message has the same idempotency key in every attempt and every client
  core: true
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ fail: boom }] } }
    - { events: [start a 1, start a 2, end a] }
    - { message_keys: a }

- title: a worker continues without an error when its queue gets stable_keys
  core: true
  steps:
    - { put: [a] }
    - { call: work }
    - { status: a, until: { outcome: acknowledged } }
    - { http: PATCH /v1/queues/$q, body: { stable_keys: true } }
    - { put: [b] }
    - { events: [start a 1, end a, start b 1, end b] }

- title: close releases a delivery of a queue with stable_keys whose reply is still on its way
  core: true
  queues: { q: { stable_keys: true } }
  steps:
    - { put: [a] }
    - { call: work }
    - { status: a, until: { outcome: acknowledged } }
    - { sleep: 500 }
    - { proxy: a, set: hold_replies }
    - { put: [b] }
    - { status: b, until: { state: in_flight } }
    - { call: close, as: close }
    - { call: work, fails: { code: closed } }
    - { proxy: a, set: pass }
    - { await: close }
    - { status: b, until: { state: ready, attempts: 0 } }

- title: follow-ups with equal bodies have different keys, which they keep when a replay sends them again
  core: true
  queues: { q: { stable_keys: true }, other: { stable_keys: true } }
  steps:
    - { put: [a] }
    - call: work
      scripts: { a 1: [{ send_on_ack: { queue: $other, body: b } }, { send_on_ack: { queue: $other, body: b } }] }
    - { http: GET /v1/queues/$other, until: { sent: 2 } }
    - { http: POST /v1/queues/$q/groups/default/replay, body: { since: "2000-01-01T00:00:00Z" } }
    - { http: GET /v1/queues/$other, until: { sent: 4 } }
    - { call: work, queue: $other }
    - { equal_keys: [a, a, first, second, first, second], only: start }

- title: the steps of a follow-up keep their keys when a replay sends it again
  queues: { q: { stable_keys: true }, other: { stable_keys: true } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ send_on_ack: { queue: $other, body: b } }] } }
    - { http: GET /v1/queues/$other, until: { sent: 1 } }
    - { http: POST /v1/queues/$q/groups/default/replay, body: { since: "2000-01-01T00:00:00Z" } }
    - { http: GET /v1/queues/$other, until: { sent: 2 } }
    - { call: work, queue: $other, scripts: { b 1: [{ run: { name: x } }, { run: { name: y } }] } }
    - { equal_keys: [x, y, x, y], only: run }

- title: the steps of a direct send have the same keys in a queue with stable_keys
  queues: { q: { stable_keys: true } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ run: { name: é } }] } }
    - { events: [run é], only: run }
    - { idempotency_keys: a }
    - { message_keys: a }
