- title: a hold of a tenant releases its prefetched messages, lets others continue, and ends with a resume
  steps:
    - { put: [{ body: a, tenant: x }, { body: b, tenant: x }, { body: c, tenant: y }] }
    - { call: work, options: { prefetch: 8 }, scripts: { a 1: [{ hold: { delay_ms: 3600000, hold: tenant } }] } }
    - { status: b, until: { waiting_for: hold, attempts: 0 } }
    - { events: [start a 1, start c 1], only: start, any_order: true }
    # The resume would deliver this message too, and its script would hold again.
    - { call: cancel, message: a }
    - { http: POST /v1/queues/$q/groups/default/resume }
    - { events: [start a 1, start b 1, start c 1], only: start, any_order: true }

- title: a hold of the group releases all prefetched messages, and ends with a resume
  steps:
    - { put: [a, b] }
    - { call: work, options: { prefetch: 8 }, scripts: { a 1: [{ hold: { delay_ms: 3600000, hold: group } }] } }
    - { status: b, until: { waiting_for: hold, attempts: 0 } }
    - { events: [start a 1, end a] }
    # The resume would deliver this message too, and its script would hold again.
    - { call: cancel, message: a }
    - { http: POST /v1/queues/$q/groups/default/resume }
    - { events: [start a 1, end a, start b 1, end b] }

- title: a hold of the tenant of a message without one fails the attempt, and holds nothing
  core: true
  queues: { q: { max_attempts: 1 } }
  steps:
    - { put: [a, b] }
    - { call: work, scripts: { a 1: [{ hold: { delay_ms: 3600000, hold: tenant } }] } }
    - { status: a, until: { state: dead, reason: ~tenant } }
    - { status: b, until: { outcome: acknowledged } }

- title: a hold of a tenant stops just its messages until a resume
  core: true
  steps:
    - { put: [{ body: a, tenant: x }, { body: b, tenant: x }, { body: c, tenant: y }] }
    - { call: work, scripts: { a 1: [{ hold: { delay_ms: 3600000, hold: tenant } }] } }
    - { status: b, until: { waiting_for: hold, attempts: 0 } }
    - { events: [start a 1, start c 1], only: start, any_order: true }
    - { call: abort, message: a }
    - { http: POST /v1/queues/$q/groups/default/resume }
    - { events: [start a 1, start b 1, start c 1], only: start, any_order: true }

- title: a hold of the group stops all messages until a resume
  core: true
  steps:
    - { put: [a, b] }
    - { call: work, scripts: { a 1: [{ hold: { delay_ms: 3600000, hold: group } }] } }
    - { status: b, until: { waiting_for: hold, attempts: 0 } }
    - { events: [start a 1, end a] }
    - { call: abort, message: a }
    - { http: POST /v1/queues/$q/groups/default/resume }
    - { events: [start a 1, end a, start b 1, end b] }
