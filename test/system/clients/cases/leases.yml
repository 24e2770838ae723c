- title: a handler that outlasts its lease keeps its message
  core: true
  queues: { q: { lease_ms: 9000 } }
  steps:
    - { put: [a] }
    - { call: work, options: { concurrency: 2 }, scripts: { a 1: [{ wait: gate }] } }
    - { events: [start a 1] }
    - { sleep: 9500 }
    - { call: open, gate: gate }
    - { events: [start a 1, end a] }
    - { status: a, until: { outcome: acknowledged } }
    - { events: [start a 1, end a] }

- title: an extension whose reply is dropped is repeated
  core: true
  queues: { q: { lease_ms: 9000 } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ wait: gate }] } }
    - { events: [start a 1] }
    - { proxy: a, set: hold_replies }
    - { proxy: a, holds: replies, cut: all, set: pass }
    - { sleep: 9500 }
    - { call: open, gate: gate }
    - { status: a, until: { outcome: acknowledged } }
    - { events: [start a 1, end a] }

- title: a handler is aborted when its lease runs out without a server, and the message returns
  core: true
  queues: { q: { lease_ms: 6000 } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ wait: abort }] } }
    - { events: [start a 1] }
    - { proxy: a, set: freeze }
    - { events: [abort a], only: abort }
    - { status: a, until: { state: ready } }
    - { proxy: a, cut: all, set: pass }
    - { events: [start a 1, start a 2], only: start }
    - { status: a, until: { outcome: acknowledged } }

- title: a handler is aborted when the server says that its lease is lost
  core: true
  queues: { q: { lease_ms: 6000 } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ wait: abort }] } }
    - { events: [start a 1] }
    - { http: POST /v1/queues/$q/groups/default/purge, body: {} }
    - { events: [abort a], only: abort }
    - { put: [b] }
    - { events: [start a 1, start b 1], only: start }

- title: a delivery that arrives after its lease has expired does not start a handler
  core: true
  queues: { q: { lease_ms: 9000 } }
  steps:
    - { put: [a] }
    - { call: work }
    - { status: a, until: { outcome: acknowledged } }
    - { sleep: 500 }
    - { proxy: a, set: hold_replies }
    - { put: [late] }
    - { status: late, until: { state: in_flight } }
    - { http: POST /v1/queues/$q/receive, body: { wait_ms: 60000, lease_ms: 600000 } }
    - { proxy: a, set: pass }
    - { put: [b] }
    - { events: [start a 1, start b 1], only: start }

- title: a handler that exceeds its time is aborted, and fails its attempt
  core: true
  queues: { q: { max_attempts: 1 } }
  steps:
    - { put: [a] }
    - { call: work, options: { timeout_ms: 4000 }, scripts: { a 1: [{ wait: abort }] } }
    - { events: [start a 1, abort a, error handler_timeout], any_order: true }
    - { status: a, until: { state: dead } }

- title: the reason of a handler's timeout names the limit
  queues: { q: { max_attempts: 1 } }
  steps:
    - { put: [a] }
    - { call: work, options: { timeout_ms: 4000 }, scripts: { a 1: [{ wait: abort }] } }
    - { status: a, until: { state: dead, reason: ~did not finish within 4000 ms } }
