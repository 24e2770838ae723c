/** How the previous release's tests are changed before they run. Empty both tables after each release. */
import type { Moves, Patch } from './rewrite.js';

/**
 * The outdated expectations. A patch may correct a result only if the release's result was wrong: a changed policy is
 * no corrected result. Any failure that no such patch explains is a bug in the current build.
 */
export const PATCHES: readonly Patch[] = [
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    wrong_result:
      'A new queue got the finished rows of a deleted queue of its name, as if the cluster had been restored.',
    outdated: `    queue.delete()
`,
    replacement: `    queue.delete()
    admin.execute("update phxqueue.sources set incarnation = 'lost'")
`,
  },
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    private_name: 'The relay confirms a batch with the SQL function record_results.',
    outdated: 'function == "confirm"',
    replacement: 'function == "record_results"',
  },
  {
    file: 'clients/python/tests/system/django_app/test_django_relay.py',
    private_name:
      'The row of the lease has the version of its holder, and the test stands in for a relay of this release.',
    outdated: '(holder, renewed_at) values (%s, now())',
    replacement: '(holder, renewed_at, version) values (%s, now(), 5)',
  },
  {
    file: 'test/system/postgres/claim_cases.ts',
    private_name: 'The relay passes the version of its schema to the SQL function hold_lease.',
    outdated: 'hold_lease(relay_id uuid) returns',
    replacement: 'hold_lease(relay_id uuid, schema_version integer) returns',
  },
  {
    file: 'test/system/postgres/connection_cases.ts',
    private_name: 'The relay reads a batch with the SQL function next_rows.',
    outdated: "database, 'next_batch')",
    replacement: "database, 'phxqueue.next_rows(')",
  },
];

/**
 * The private modules that have moved, for example:
 *
 *   'src/ts/common/timers.ts': 'src/ts/time/timers.ts',
 *   'clients/python/src/phxqueue/_http.py': 'clients/python/src/phxqueue/_net/http.py',
 */
export const MOVES: Moves = {
  'src/ts/gateway/api/backup_route.ts': 'src/ts/gateway/api/cluster/backup_route.ts',
  'src/ts/gateway/api/cluster_lists.ts': 'src/ts/gateway/api/cluster/cluster_lists.ts',
  'src/ts/gateway/api/json_body.ts': 'src/ts/gateway/api/encodings/json_body.ts',
  'src/ts/gateway/api/json_pieces.ts': 'src/ts/gateway/api/encodings/json_pieces.ts',
  'src/ts/gateway/api/json_reply.ts': 'src/ts/gateway/api/encodings/json_reply.ts',
  'src/ts/gateway/api/lease_routes.ts': 'src/ts/gateway/api/receiving/lease_routes.ts',
  'src/ts/gateway/api/listings.ts': 'src/ts/gateway/api/messages/listings.ts',
  'src/ts/gateway/api/member_routes.ts': 'src/ts/gateway/api/cluster/member_routes.ts',
  'src/ts/gateway/api/message_json.ts': 'src/ts/gateway/api/messages/message_json.ts',
  'src/ts/gateway/api/message_routes.ts': 'src/ts/gateway/api/messages/message_routes.ts',
  'src/ts/gateway/api/move_routes.ts': 'src/ts/gateway/api/queues/move_routes.ts',
  'src/ts/gateway/api/protobuf.ts': 'src/ts/gateway/api/encodings/protobuf.ts',
  'src/ts/gateway/api/pub_sender.ts': 'src/ts/gateway/api/sending/pub_sender.ts',
  'src/ts/gateway/api/queue_json.ts': 'src/ts/gateway/api/queues/queue_json.ts',
  'src/ts/gateway/api/queue_routes.ts': 'src/ts/gateway/api/queues/queue_routes.ts',
  'src/ts/gateway/api/receive.ts': 'src/ts/gateway/api/receiving/receive.ts',
  'src/ts/gateway/api/send_admission.ts': 'src/ts/gateway/api/sending/send_admission.ts',
  'src/ts/gateway/api/settle.ts': 'src/ts/gateway/api/receiving/settle.ts',
  'src/ts/gateway/api/status_json.ts': 'src/ts/gateway/api/messages/status_json.ts',
  'src/ts/gateway/api/store_routes.ts': 'src/ts/gateway/api/cluster/store_routes.ts',
  'src/ts/postgres/clusters.ts': 'src/ts/postgres/follow_ups/clusters.ts',
  'src/ts/postgres/follow_ups.ts': 'src/ts/postgres/follow_ups/follow_ups.ts',
  'src/ts/postgres/handler_queries.ts': 'src/ts/postgres/legacy/handler_queries.ts',
  'src/ts/postgres/inbox_connection.ts': 'src/ts/postgres/legacy/inbox_connection.ts',
  'src/ts/postgres/install.ts': 'src/ts/postgres/schema/install.ts',
  'src/ts/postgres/message_ids.ts': 'src/ts/postgres/outbox/message_ids.ts',
  'src/ts/postgres/nested_transactions.ts': 'src/ts/postgres/legacy/nested_transactions.ts',
  'src/ts/postgres/queue_relay.ts': 'src/ts/postgres/relay/queue_relay.ts',
  'src/ts/postgres/relay_connection.ts': 'src/ts/postgres/relay/relay_connection.ts',
  'src/ts/postgres/sql_lexer.ts': 'src/ts/postgres/legacy/sql_lexer.ts',
  'src/ts/sdk/body.ts': 'src/ts/sdk/formats/body.ts',
  'src/ts/sdk/clock.ts': 'src/ts/sdk/base/clock.ts',
  'src/ts/sdk/errors.ts': 'src/ts/sdk/base/errors.ts',
  'src/ts/sdk/events.ts': 'src/ts/sdk/api/events.ts',
  'src/ts/sdk/lease_thread/program/held_leases.ts': 'src/ts/sdk/lease_thread/program/kept_leases.ts',
  'src/ts/sdk/link.ts': 'src/ts/sdk/session/link.ts',
  'src/ts/sdk/lost_deliveries.ts': 'src/ts/sdk/leases/lost_deliveries.ts',
  'src/ts/sdk/options.ts': 'src/ts/sdk/base/options.ts',
  'src/ts/sdk/outbox_ids.ts': 'src/ts/sdk/api/outbox_ids.ts',
  'src/ts/sdk/queue.ts': 'src/ts/sdk/api/queue.ts',
  'src/ts/sdk/session.ts': 'src/ts/sdk/session/session.ts',
  'src/ts/sdk/settings.ts': 'src/ts/sdk/api/settings.ts',
  'src/ts/sdk/waiting.ts': 'src/ts/sdk/base/waiting.ts',
  'src/ts/sdk/wire.ts': 'src/ts/sdk/formats/wire.ts',
  'src/ts/sdk/working/isolation.ts': 'src/ts/sdk/session/isolation.ts',
  'src/ts/sdk/working/lease.ts': 'src/ts/sdk/leases/lease.ts',
  'src/ts/sdk/working/lease_watch.ts': 'src/ts/sdk/leases/lease_watch.ts',
  'src/ts/sdk/working/message.ts': 'src/ts/sdk/api/message.ts',
  'src/ts/sdk/working/outcome.ts': 'src/ts/sdk/leases/outcome.ts',
  'src/ts/sdk/working/repeater.ts': 'src/ts/sdk/leases/repeater.ts',
  'src/ts/sdk/working/settler.ts': 'src/ts/sdk/leases/settler.ts',
  'src/ts/sdk/working/worker_options.ts': 'src/ts/sdk/api/worker_options.ts',
  'src/ts/gateway/http/listen_backlog.ts': 'src/ts/gateway/http/overload/listen_backlog.ts',
  'src/ts/gateway/http/load_shedder.ts': 'src/ts/gateway/http/overload/load_shedder.ts',
  'src/ts/gateway/http/paced_input.ts': 'src/ts/gateway/http/overload/paced_input.ts',
  'src/ts/gateway/http/send_backlog.ts': 'src/ts/gateway/http/overload/send_backlog.ts',
  'src/ts/gateway/http/unparsed_send.ts': 'src/ts/gateway/http/overload/unparsed_send.ts',
  'src/ts/store_client/queues/ack_sends.ts': 'src/ts/store_client/queues/settling/ack_sends.ts',
  'src/ts/store_client/queues/admin_client.ts': 'src/ts/store_client/queues/admin/admin_client.ts',
  'src/ts/store_client/queues/catalog_client.ts': 'src/ts/store_client/queues/catalog/catalog_client.ts',
  'src/ts/store_client/queues/change.ts': 'src/ts/store_client/queues/admin/change.ts',
  'src/ts/store_client/queues/connection.ts': 'src/ts/store_client/queues/connection/connection.ts',
  'src/ts/store_client/queues/dead_letter_removal.ts': 'src/ts/store_client/queues/admin/dead_letter_removal.ts',
  'src/ts/store_client/queues/direct_calls.ts': 'src/ts/store_client/queues/connection/direct_calls.ts',
  'src/ts/store_client/queues/known_placements.ts': 'src/ts/store_client/queues/connection/known_placements.ts',
  'src/ts/store_client/queues/message_pages.ts': 'src/ts/store_client/queues/inspecting/message_pages.ts',
  'src/ts/store_client/queues/move_client.ts': 'src/ts/store_client/queues/admin/move_client.ts',
  'src/ts/store_client/queues/partitioning.ts': 'src/ts/store_client/queues/sending/partitioning.ts',
  'src/ts/store_client/queues/queue_stats.ts': 'src/ts/store_client/queues/inspecting/queue_stats.ts',
  'src/ts/store_client/queues/reachability.ts': 'src/ts/store_client/queues/connection/reachability.ts',
  'src/ts/store_client/queues/readiness.ts': 'src/ts/store_client/queues/receiving/readiness.ts',
  'src/ts/store_client/queues/receiver.ts': 'src/ts/store_client/queues/receiving/receiver.ts',
  'src/ts/store_client/queues/send_window.ts': 'src/ts/store_client/queues/sending/send_window.ts',
  'src/ts/store_client/queues/sender.ts': 'src/ts/store_client/queues/sending/sender.ts',
  'src/ts/store_client/queues/settler.ts': 'src/ts/store_client/queues/settling/settler.ts',
  'src/ts/store_client/queues/store_levels.ts': 'src/ts/store_client/queues/connection/store_levels.ts',
  'src/ts/store_client/queues/store_outages.ts': 'src/ts/store_client/queues/connection/store_outages.ts',
  'src/ts/store_client/queues/subscription.ts': 'src/ts/store_client/queues/receiving/subscription.ts',
  'src/ts/store_client/queues/workflow_client.ts': 'src/ts/store_client/queues/workflows/workflow_client.ts',
};
