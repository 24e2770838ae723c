/** How the previous release's tests are changed before they run. Empty both tables after each release. */
import type { Moves, Patch } from './rewrite.js';

/**
 * The outdated expectations. A patch may correct a result only if the release's result was wrong: a changed policy is
 * no corrected result. Any failure that no such patch explains is a bug in the current build.
 */
export const PATCHES: readonly Patch[] = [];

/**
 * The private modules that have moved, for example:
 *
 *   'src/ts/common/timers.ts': 'src/ts/time/timers.ts',
 *   'clients/python/src/phxqueue/_http.py': 'clients/python/src/phxqueue/_net/http.py',
 */
export const MOVES: Moves = {
  'src/ts/common/all_ended.ts': 'src/ts/common/promises/all_ended.ts',
  'src/ts/common/api_limits.ts': 'src/ts/common/queue_api/api_limits.ts',
  'src/ts/common/backoff.ts': 'src/ts/common/time/backoff.ts',
  'src/ts/common/binary_body.ts': 'src/ts/common/encoding/binary_body.ts',
  'src/ts/common/checked_json.ts': 'src/ts/common/files/checked_json.ts',
  'src/ts/common/clock_limits.ts': 'src/ts/common/time/clock_limits.ts',
  'src/ts/common/command_line.ts': 'src/ts/common/options/command_line.ts',
  'src/ts/common/congestion_window.ts': 'src/ts/common/throttling/congestion_window.ts',
  'src/ts/common/data_view.ts': 'src/ts/common/encoding/data_view.ts',
  'src/ts/common/describe.ts': 'src/ts/common/text/describe.ts',
  'src/ts/common/disk.ts': 'src/ts/common/files/disk.ts',
  'src/ts/common/drain_rate.ts': 'src/ts/common/throttling/drain_rate.ts',
  'src/ts/common/duration.ts': 'src/ts/common/time/duration.ts',
  'src/ts/common/environment.ts': 'src/ts/common/time/environment.ts',
  'src/ts/common/error_text.ts': 'src/ts/common/text/error_text.ts',
  'src/ts/common/event_channel.ts': 'src/ts/common/diagnostics/event_channel.ts',
  'src/ts/common/fair_budget.ts': 'src/ts/common/throttling/fair_budget.ts',
  'src/ts/common/feature_levels.ts': 'src/ts/common/queue_api/feature_levels.ts',
  'src/ts/common/flow_control.ts': 'src/ts/common/throttling/flow_control.ts',
  'src/ts/common/id_formats.ts': 'src/ts/common/queue_api/id_formats.ts',
  'src/ts/common/inbox_id.ts': 'src/ts/common/queue_api/inbox_id.ts',
  'src/ts/common/little_endian.ts': 'src/ts/common/encoding/little_endian.ts',
  'src/ts/common/logger.ts': 'src/ts/common/diagnostics/logger.ts',
  'src/ts/common/message_check.ts': 'src/ts/common/queue_api/message_check.ts',
  'src/ts/common/message_fields.ts': 'src/ts/common/queue_api/message_fields.ts',
  'src/ts/common/nearest.ts': 'src/ts/common/options/nearest.ts',
  'src/ts/common/node_http.ts': 'src/ts/common/net/node_http.ts',
  'src/ts/common/option_check.ts': 'src/ts/common/options/option_check.ts',
  'src/ts/common/option_values.ts': 'src/ts/common/options/option_values.ts',
  'src/ts/common/periodic.ts': 'src/ts/common/time/periodic.ts',
  'src/ts/common/printable.ts': 'src/ts/common/text/printable.ts',
  'src/ts/common/private_file.ts': 'src/ts/common/files/private_file.ts',
  'src/ts/common/queue_settings.ts': 'src/ts/common/queue_api/queue_settings.ts',
  'src/ts/common/recent_texts.ts': 'src/ts/common/encoding/recent_texts.ts',
  'src/ts/common/restore_watch.ts': 'src/ts/common/time/restore_watch.ts',
  'src/ts/common/rights.ts': 'src/ts/common/queue_api/rights.ts',
  'src/ts/common/search_scan.ts': 'src/ts/common/queue_api/search_scan.ts',
  'src/ts/common/shared_call.ts': 'src/ts/gateway/cluster/shared_call.ts',
  'src/ts/common/smallest.ts': 'src/ts/store/named/master/smallest.ts',
  'src/ts/common/socket_reader.ts': 'src/ts/common/net/socket_reader.ts',
  'src/ts/common/step_text.ts': 'src/ts/common/text/step_text.ts',
  'src/ts/common/stream_frames.ts': 'src/ts/common/stream/stream_frames.ts',
  'src/ts/common/stream_payloads.ts': 'src/ts/common/stream/stream_payloads.ts',
  'src/ts/common/stream_records.ts': 'src/ts/common/stream/stream_records.ts',
  'src/ts/common/stream_versions.ts': 'src/ts/common/stream/stream_versions.ts',
  'src/ts/common/table_codec.ts': 'src/ts/common/encoding/table_codec.ts',
  'src/ts/common/text_encoding.ts': 'src/ts/common/files/text_encoding.ts',
  'src/ts/common/throttled_logger.ts': 'src/ts/common/diagnostics/throttled_logger.ts',
  'src/ts/common/timers.ts': 'src/ts/common/time/timers.ts',
  'src/ts/common/token_bucket.ts': 'src/ts/common/throttling/token_bucket.ts',
  'src/ts/common/try_promise.ts': 'src/ts/common/promises/try_promise.ts',
  'src/ts/common/turn_budget.ts': 'src/ts/common/throttling/turn_budget.ts',
  'src/ts/common/typed_values.ts': 'src/ts/common/options/typed_values.ts',
  'src/ts/common/varint.ts': 'src/ts/common/encoding/varint.ts',
  'src/ts/common/websocket_mask.ts': 'src/ts/sdk/transport/websocket_mask.ts',
  'src/ts/common/wire_reader.ts': 'src/ts/common/encoding/wire_reader.ts',
  'src/ts/common/work_budget.ts': 'src/ts/common/throttling/work_budget.ts',
};
