- title: a batch has at most its size, and returning acknowledges what the handler has not settled
  steps:
    - { put: [a, b, c, d] }
    - call: work_batch
      options: { size: 2, wait_ms: 600000 }
      scripts: { b 1: [{ nack: { delay_ms: 3600000, reason: busy } }] }
    - { events: ["batch a,b", "batch c,d"], only: batch }
    - { http: GET /v1/queues/$q/groups/default, until: { acknowledged: 3, delayed: 1 } }

- title: a batch that is not full starts after its wait
  steps:
    - { put: [a] }
    - { call: work_batch, options: { wait_ms: 100 } }
    - { status: a, until: { outcome: acknowledged } }

- title: leases are extended while a batch fills and while it runs
  queues: { q: { lease_ms: 9000 } }
  steps:
    - { put: [a] }
    - { call: work_batch, options: { size: 2, wait_ms: 600000 }, scripts: { a 1: [{ wait: gate }] } }
    - { status: a, until: { state: in_flight } }
    - { extended: a }
    - { put: [b] }
    - { events: ["batch a,b", start a 1] }
    - { extended: b }
    - { call: open, gate: gate }
    - { status: b, until: { outcome: acknowledged } }
    - { events: ["batch a,b"], only: batch }

- title: one bad message costs the others of its batch one attempt, even if its error is not retryable
  steps:
    - { put: [a, bad, c] }
    - call: work_batch
      options: { size: 3, wait_ms: 600000 }
      scripts: { bad 1: [{ reject: boom }], bad 2: [{ reject: boom }] }
    - { http: GET /v1/queues/$q/groups/default, until: { acknowledged: 2, dead: 1 } }
    - { events: ["batch a,bad,c", batch a, batch bad, batch c], only: batch, any_order: true }
    - { status: bad, until: { state: dead, attempts: 2 } }

- title: a message that the handler fails takes the later ones of its key with it
  steps:
    - { put: [{ body: a, key: k }, { body: b, key: k }, c] }
    - { call: work_batch, options: { per_key: 5 }, scripts: { a 1: [{ nack: { delay_ms: 3600000 } }] } }
    - { events: ["batch a,b,c"], only: batch }
    - { status: c, until: { outcome: acknowledged } }
    - { call: close }
    - { status: b, until: { state: ready, attempts: 0 } }

- title: after a failed batch, the messages of a key follow their first one, which comes alone
  steps:
    - { put: [{ body: a, key: k }, { body: b, key: k }, { body: c, key: k }] }
    - { call: work_batch, options: { per_key: 5, concurrency: 2 }, scripts: { a 1: [{ fail: boom }] } }
    - { events: [start a 1, start a 2, start b 1, start c 1], only: start }
    - { events: ["batch a,b,c", batch a], only: batch, at_least: true }

- title: close waits for the running batch, and releases the one that fills
  steps:
    - { put: [a, b, c] }
    - { call: work_batch, options: { size: 2, wait_ms: 600000, concurrency: 2 }, scripts: { a 1: [{ wait: gate }] } }
    - { status: c, until: { state: in_flight } }
    - { events: ["batch a,b", start a 1] }
    - { call: close, as: close }
    - { status: c, until: { state: ready, attempts: 0 } }
    - { running: close }
    - { call: open, gate: gate }
    - { await: close }
    - { status: b, until: { outcome: acknowledged } }
    - { events: ["batch a,b"], only: batch }

- title: a close that stops waiting aborts the batch, and releases its messages
  steps:
    - { put: [a, b] }
    - { call: work_batch, scripts: { a 1: [{ wait: abort }] } }
    - { events: ["batch a,b", start a 1] }
    - { call: close, timeout_ms: 0 }
    - { events: [abort a], only: abort }
    - { status: a, until: { state: ready, attempts: 0 } }
    - { status: b, until: { state: ready, attempts: 0 } }
