/**
 * Fetches the status page (the JSON document of `/status`) from every replica of a store, and combines them into one
 * view.
 */
import { PhxError } from '../../errors.js';
import { decode, encode } from '../../protocol/messages.js';
import type { Target } from './target.js';

const TIMEOUT_MS = 5_000;

/** The status of one replica. A replica that did not answer has a null `page`, and empty values in the other fields. */
interface ReplicaStatus extends ReturnType<typeof parsePage> {
  readonly replica: number;
  readonly address: string;
  /** The whole status page. */
  readonly page: unknown;
  /** The reason why the call failed; empty on success. */
  readonly error: string;
}

/** The combined status of a store. */
interface StoreStatus {
  readonly replicas: readonly ReplicaStatus[];
  /** For each Paxos group, the replica that reports itself as the master, or null. Empty if no replica answered. */
  readonly masters: readonly (number | null)[];
  /** Each queue as its master reports it, in ascending order. Queues without a master are missing. */
  readonly queues: readonly ReturnType<typeof parseQueue>[];
  /** One line for each replica that did not answer. */
  readonly errors: readonly string[];
}

/** Calls the method `Status` on all replicas. */
export async function fetchStatus(target: Target): Promise<StoreStatus> {
  const replies = await target.callAll('Status', encode('StatusRequest', target.ids), TIMEOUT_MS);
  const replicas = replies.map(({ address, body, reason }, index): ReplicaStatus => {
    const page: unknown = body && JSON.parse(decode('StatusResponse', body).json);
    return { replica: index + 1, address, page, error: reason, ...parsePage(page ?? {}) };
  });
  const groups = Math.max(0, ...replicas.map(({ known_masters }) => known_masters.length));
  const masters = Array.from({ length: groups }, (_, group) => {
    return replicas.find(({ replica, known_masters }) => known_masters[group] === replica)?.replica ?? null;
  });
  const queues = replicas
    .flatMap(({ replica, queues }) => queues.filter(({ group }) => masters[group] === replica))
    .sort((a, b) => a.queue - b.queue);
  const errors = replicas.flatMap(({ replica, address, page, error }) =>
    page === null ? [`replica ${replica} (${address}): no answer: ${error}`] : [],
  );
  return { replicas, masters, queues, errors };
}

/** Returns the Paxos groups that a replica leads or, for null, the groups without a master. */
export function groupsLedBy(masters: StoreStatus['masters'], replica: number | null): number[] {
  return [...masters.keys()].filter((group) => masters[group] === replica);
}

function parsePage(page: unknown) {
  const fields = asObject(page);
  const ready = asObject(fields['ready']);
  return {
    ready: ready['ok'] === true,
    not_ready_reason: typeof ready['reason'] === 'string' ? ready['reason'] : '',
    votes: fields['votes'] === true,
    connected_peers: asNumber(fields['connected_peers']) ?? 0,
    known_masters: asArray(fields['groups']).map((group) => asNumber(asObject(group)['master'])),
    queues: asArray(fields['queues']).map(parseQueue),
  };
}

/** `queues --json` prints the result, so its keys must not change. */
function parseQueue(value: unknown) {
  const fields = asObject(value);
  return {
    queue: asNumber(fields['queue']) ?? 0,
    group: asNumber(fields['group']) ?? 0,
    items: asNumber(fields['items']) ?? 0,
    stranded_items: asNumber(fields['stranded_items']) ?? 0,
    first_cursor: asNumber(fields['first_cursor']),
    last_cursor: asNumber(fields['last_cursor']),
    consumer_groups: asArray(fields['consumer_groups'])
      .map(asObject)
      .map((lag) => ({
        consumer_group: asNumber(lag['consumer_group']) ?? 0,
        acknowledged: asNumber(lag['acknowledged']),
        handed_out: asNumber(lag['handed_out']),
        lag_items: asNumber(lag['lag_items']) ?? 0,
      })),
  };
}

/** A missing object counts as empty, because a store omits parts of its page while it reads its log at startup. */
function asObject(value: unknown): Readonly<Record<string, unknown>> {
  if (value === undefined) return {};
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return { ...value };
  throw new PhxError('PROTOBUF_PARSE', 'a store sent a malformed status page');
}

function asArray(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

function asNumber(value: unknown): number | null {
  return typeof value === 'number' ? value : null;
}
