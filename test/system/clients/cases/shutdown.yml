- title: close waits for a running handler, which may still send, and starts no other
  core: true
  queues: { q: {}, other: {} }
  steps:
    - { put: [a, b] }
    - { call: work, scripts: { a 1: [{ wait: gate }, { send: { queue: $other, body: next } }] } }
    - { events: [start a 1] }
    - { call: close, as: close }
    - { sleep: 1000 }
    - { running: close }
    - { call: open, gate: gate }
    - { await: close }
    - { events: [start a 1, end a] }
    - { status: a, until: { outcome: acknowledged } }
    - { status: b, until: { state: ready, attempts: 0 } }
    - { stored: [next], queue: $other }

- title: close with a time limit aborts a handler, and its message loses no attempt
  core: true
  steps:
    - { put: [a] }
    - { call: work, scripts: { a 1: [{ wait: abort }] } }
    - { events: [start a 1] }
    - { call: close, timeout_ms: 100 }
    - { events: [start a 1, abort a] }
    - { status: a, until: { state: ready, attempts: 0 } }

- title: close waits for a send in progress, and later calls fail
  core: true
  steps:
    - { proxy: a, set: freeze }
    - { call: send, body: a, as: send }
    - { proxy: a, holds: requests }
    - { call: close, as: close }
    - { sleep: 300 }
    - { running: close }
    - { proxy: a, set: pass }
    - { await: close }
    - { await: send }
    - { call: send, body: b, fails: { code: closed, outcome_unknown: false } }
    - { call: work, fails: { code: closed } }
    - { stored: [a] }

- title: close with a time limit ends although no server answers
  core: true
  steps:
    - { call: send, body: a }
    - { proxy: a, set: freeze }
    - { call: send, body: b, as: send }
    - { proxy: a, holds: requests }
    - { call: close, timeout_ms: 0 }
    - { await: send, fails: { code: closed, outcome_unknown: true } }

- title: close releases a delivery whose reply is still on its way
  core: true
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
    - { events: [start a 1, end a] }
    - { status: b, until: { state: ready, attempts: 0 } }

- title: close ends a wait for a result
  core: true
  steps:
    - { put: [a] }
    - { call: result, message: a, options: { timeout_ms: 600000 }, as: result }
    - { call: send, body: b }
    - { call: close }
    - { await: result, fails: { code: closed } }

- title: close releases the messages of receive
  steps:
    - { put: [a] }
    - { call: receive, options: { wait_ms: 60000 }, returns: [a] }
    - { call: close }
    - { status: a, until: { state: ready, attempts: 0 } }
