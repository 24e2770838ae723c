import { WIRE_CURSOR_NONE as NO_CURSOR, UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { encode, type Init, type QItem } from '../../src/ts/protocol/messages.js';
import type { StoreView } from '../../src/ts/store/host/config/store_view.js';
import { checkAddPortably } from '../../src/ts/store/numbered/add/add_check.js';
import { ProposeGate } from '../../src/ts/store/shared/propose_gate.js';

export { NO_CURSOR };

export const TOPIC_ID = 1000;
export const STORE_ID = 1;
export const ALL_GROUPS = UINT64_MAX;

/** The view of a store of topic 1000 with queues 0 to 9 and three replicas. */
export function testView(changes: Partial<StoreView> = {}): StoreView {
  return {
    topic_id: TOPIC_ID,
    store_id: STORE_ID,
    items_byte_size_limit: 2_097_152,
    items_max: 10_000,
    dead_letter_bytes_max: 67_108_864,
    delayed_bytes_max: 67_108_864,
    get_loop_max_time_ms: 20,
    propose_wait_threshold_ms: 800,
    takeover_ms: 10_000,
    queue_ids: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9],
    isValidQueue: (queue_id) => queue_id >= 0 && queue_id <= 9,
    groupsOf: () => [1],
    recipientsOf: () => ({ low: -1, high: -1 }),
    groupsOfPub: () => [1],
    isSubscribed: (consumer_group) => consumer_group === 1,
    isIgnored: () => false,
    addressOf: ({ id, host, paxos_port }) => (id > 3 ? null : { ip: host, port: 5000 + 100 * id, paxos_port }),
    siteOf: () => '',
    skips: () => false,
    isFor: () => true,
    replay_infos: [],
    ...changes,
  };
}

/** Default dependencies of `addItems` in tests. */
export const TEST_ADD_SETTINGS = {
  checkAdd: checkAddPortably,
  hasSpace: () => true,
  admitRetry: () => true,
  gate: new ProposeGate({ groups: 10, now_ms: () => 0 }),
};

/** The replicas that `testView` knows. */
export const TEST_REPLICAS = [1, 2, 3].map((id) => ({ id, host: '127.0.0.1', paxos_port: 5001 + 100 * id }));

/** An item as a producer sends it. */
export function testItem(text: string, changes: Init<QItem> = {}): Init<QItem> {
  const atime = 1_700_000_000n;
  return {
    buffer: Buffer.from(text),
    buffer_type: 0,
    consumer_group_ids: ALL_GROUPS,
    pub_id: 1,
    atime,
    atime_ms: 5,
    count: 0,
    sys_cookies: {},
    cursor_id: NO_CURSOR,
    meta: { topic_id: TOPIC_ID, handle_id: 2, uin: 7n, consumer_group_ids: ALL_GROUPS, pub_id: 1, atime, atime_ms: 5 },
    ...changes,
  };
}

/** Encodes an Add request. */
export function addBody(queue_id: number, items: readonly Init<QItem>[], topic_id = TOPIC_ID): Uint8Array {
  return encode('AddRequest', { topic_id, store_id: STORE_ID, queue_id, items });
}
