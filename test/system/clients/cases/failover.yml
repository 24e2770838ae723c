- title: connect skips a URL that is down
  core: true
  connect: false
  steps:
    - { proxy: a, set: down }
    - { call: connect, urls: [a, b] }
    - { call: send, body: a }
    - { stored: [a] }

- title: a send moves to the next URL when its server goes down before the reply, and is stored once
  core: true
  connect: { urls: [a, b] }
  steps:
    - { call: send, body: a }
    - { proxy: a, set: hold_replies }
    - { call: send, body: b, as: send }
    - { http: GET /v1/queues/$q, until: { sent: 2 } }
    - { proxy: a, set: down }
    - { await: send }
    - { stored: [a, b] }

- title: a send leaves a frozen server, whose late copy is not stored
  core: true
  connect: { urls: [a, b], failover_ms: 500 }
  steps:
    - { call: send, body: a }
    - { proxy: a, set: freeze }
    - { call: send, body: b }
    - { call: send, body: c }
    - { proxy: a, set: pass }
    - { stored: [a, b, c] }

- title: a waiting worker leaves a frozen server
  core: true
  connect: { urls: [a, b], failover_ms: 500 }
  queues: { q: { lease_ms: 15000 } }
  steps:
    - { put: [a] }
    - { call: work }
    - { status: a, until: { outcome: acknowledged } }
    - { proxy: a, set: freeze }
    - { put: [b] }
    - { status: b, until: { outcome: acknowledged } }
    - { events: [end a, end b], only: end }

- title: a running handler keeps its lease and is acknowledged through the next URL
  core: true
  connect: { urls: [a, b] }
  queues: { q: { lease_ms: 9000 } }
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ wait: gate }] } }
    - { events: [start a 1] }
    - { proxy: a, set: down }
    - { extended: a }
    - { call: open, gate: gate }
    - { status: a, until: { outcome: acknowledged } }
    - { events: [start a 1, end a] }

- title: a worker continues after its only server has been down
  core: true
  steps:
    - { call: work }
    - { proxy: a, set: down }
    - { proxy: a, refused: 2, set: pass }
    - { put: [a] }
    - { events: [start a 1, end a] }

- title: sends and a worker lose, repeat and reorder nothing when the master is killed
  core: true
  server: cluster
  connect: { urls: [a, b, c] }
  steps:
    - { put: [slow] }
    - { call: work, options: { concurrency: 9 }, scripts: { slow 1: [{ wait: gate }] } }
    - { events: [start slow 1] }
    - { call: send, count: 80, keys: 8, every_ms: 15, as: sends }
    - { events: [end 0], only: end 0 }
    - { kill: master }
    - { call: send, body: after }
    - { await: sends }
    - { call: open, gate: gate }
    - { http: GET /v1/queues/$q/groups/default, until: { acknowledged: 82 } }
    - { http: GET /v1/queues/$q, until: { sent: 82 } }
    - { call: close }
    - { ordered: handled, count: 80, keys: 8 }
    - { events: [start slow 1], only: start slow }
