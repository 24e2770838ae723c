/** Converts the options of a protobuf message to the form in which they are checked. */
import type { UncheckedFields } from '../../common/queue_api/message_check.js';
import type { Init, QueueMessage } from '../messages.js';

/** In protobuf, an absent field is an empty text, or the number below its range. */
export function fieldsOf(message: Init<QueueMessage>): UncheckedFields {
  const { key, dedup_id, tenant, priority, delay_ms, deliver_at_ms, dedup_mode, max_delay_ms, retry } = message;
  return {
    key: unless('', key),
    dedup_id: unless('', dedup_id),
    tenant: unless('', tenant),
    priority,
    delay_ms: unless(-1, delay_ms),
    deliver_at: unless(0, deliver_at_ms),
    dedup_mode: unless('', dedup_mode),
    max_delay_ms: unless(-1, max_delay_ms),
    retry: retry && {
      max_attempts: unless(0, retry.max_attempts),
      backoff_min_ms: unless(-1, retry.backoff_min_ms),
      backoff_max_ms: unless(-1, retry.backoff_max_ms),
    },
  };
}

function unless<Value>(absent: Value, value: Value | undefined): Value | undefined {
  return value === absent ? undefined : value;
}
