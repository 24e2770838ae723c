import { formatAddress } from '../../common/net/address.js';
import type { ConsumerConf } from '../../config/server/server_conf.js';
import { queueKey } from '../assigned_queue.js';
import type { Consumer } from '../consumer.js';

/** Builds the JSON document of the admin port's `/status` page. */
export function consumerStatus(
  consumer: Consumer,
  { ip, port, topic }: Pick<ConsumerConf, 'ip' | 'port' | 'topic'>,
): Readonly<Record<string, unknown>> {
  const { counts, lags } = consumer.stats;
  const lag_of = new Map(lags.map((lag) => [queueKey(lag), lag.lag_ms]));
  const progress_of = new Map(consumer.progress.map((progress) => [queueKey(progress), progress]));
  const state = consumer.config_state;
  return {
    program: 'consumer_main',
    topic_name: topic,
    identity: formatAddress(ip, port),
    config: state === null ? null : { ...state, loaded_at_ms: undefined, loaded_at: isoTime(state.loaded_at_ms) },
    worker_pids: consumer.worker_pids,
    counts,
    queues: consumer.queues.map((queue) => {
      const progress = progress_of.get(queueKey(queue));
      const { acknowledged = null, fetched = null, in_flight = 0, waits_for_lock = false } = progress ?? {};
      const { consumer_group_id: consumer_group, store_id: store, queue_id } = queue;
      const lag_ms = lag_of.get(queueKey(queue)) ?? null;
      const { standby = false, error = null, blocked_by = null } = progress ?? {};
      return {
        consumer_group,
        store,
        queue: queue_id,
        acknowledged,
        fetched,
        in_flight,
        waits_for_lock,
        standby,
        error,
        blocked_by,
        lag_ms,
      };
    }),
  };
}

function isoTime(ms: number): string {
  return new Date(ms).toISOString();
}
