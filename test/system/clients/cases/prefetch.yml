- title: a prefetched message that waits behind a slow job goes back without an attempt, and stays there
  steps:
    - { put: [a, b] }
    - { call: work, options: { prefetch: 8 }, scripts: { a 1: [{ wait: gate }] } }
    - { events: [start a 1] }
    - { status: b, until: { state: ready, attempts: 0 } }
    - { put: [c] }
    - { stored: [b, c] }
    - { call: open, gate: gate }
    - { events: [start a 1, end a, start b 1, end b, start c 1, end c] }

- title: with prefetch, a key keeps its order through a failure
  steps:
    - { put: [{ body: a, key: k }, { body: b, key: k }, { body: c, key: k }] }
    - { call: work, options: { concurrency: 2, prefetch: 8, per_key: 5 }, scripts: { b 1: [{ fail: boom }] } }
    - { events: [start a 1, end a, start b 1, start b 2, end b, start c 1, end c] }

- title: close costs a prefetched message no attempt
  steps:
    - { put: [a, b] }
    - { call: work, options: { prefetch: 8 }, scripts: { a 1: [{ wait: abort }] } }
    - { events: [start a 1] }
    - { call: close, timeout_ms: 100 }
    - { events: [start a 1, abort a] }
    - { status: b, until: { state: ready, attempts: 0 } }

- title: with prefetch, a last attempt goes back before a handler starts, and runs later
  queues: { q: { max_attempts: 1 } }
  steps:
    - { put: [a, b] }
    - { call: work, options: { prefetch: 8 }, scripts: { a 1: [{ wait: gate }] } }
    - { events: [start a 1] }
    - { stored: [b] }
    - { call: open, gate: gate }
    - { events: [start a 1, end a, start b 1, end b] }
