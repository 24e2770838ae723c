- title: a client sends and works over TLS, with a key that has just these rights
  core: true
  server: cluster
  connect: { api_key: { grants: [{ right: send, queues: $q }, { right: receive, queues: $q }] } }
  steps:
    - { call: send, body: a }
    - { call: work }
    - { http: GET /v1/queues/$q/groups/default, until: { acknowledged: 1 } }
    - { events: [start a 1, end a] }

- title: connect refuses a certificate of an unknown authority
  core: true
  server: cluster
  connect: false
  steps:
    - { call: connect, ca_file: null, fails: { code: unreachable, outcome_unknown: false, detail: ~certificate } }

- title: connect fails with a wrong key, and without one
  core: true
  server: cluster
  connect: false
  steps:
    - { call: connect, api_key: wrong, fails: &refused { code: unauthorized, status: 401, retryable: false } }
    - { call: connect, api_key: null, fails: *refused }

- title: a key that lacks a right fails just the calls that need it
  core: true
  server: cluster
  queues: { q: {}, other: {} }
  connect: { api_key: { grants: [{ right: send, queues: $q }] } }
  steps:
    - { call: send, queue: $other, body: a, fails: { code: forbidden, status: 403, retryable: false } }
    - { call: work }
    - { events: [error forbidden], at_least: true }
    - { call: send, body: b }
    - { stored: [b] }

- title: sends outlast the rate limit of their key
  core: true
  server: cluster
  connect: { api_key: { grants: [{ right: send, queues: $q }], rate_per_s: 1 } }
  steps:
    - { call: send, body: a }
    - { call: send, body: b }
    - { stored: [a, b] }
