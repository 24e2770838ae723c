/** What the replicas of a store say of themselves, read from their status pages. */
import { PhxError } from '../../errors.js';
import type { Addr } from '../../protocol/messages.js';
import { decode, encode } from '../../protocol/messages.js';
import type { Target } from './target.js';

const TIMEOUT_MS = 5_000;

export interface LagView {
  readonly consumer_group: number;
  readonly acknowledged: number | null;
  readonly handed_out: number | null;
  readonly lag_items: number;
}

export interface QueueView {
  readonly queue: number;
  readonly group: number;
  readonly items: number;
  /** Unacknowledged items whose consumer group is no longer configured for the queue. */
  readonly stranded_items: number;
  readonly first_cursor: number | null;
  readonly last_cursor: number | null;
  readonly consumer_groups: readonly LagView[];
}

/** What one replica says. */
export interface ReplicaView {
  readonly ready: boolean;
  /** Why it is not. */
  readonly reason: string;
  readonly votes: boolean;
  readonly connected_peers: number;
  /** By Paxos group: the place of its master as far as this replica knows, null if it knows of none. */
  readonly masters: readonly (number | null)[];
  readonly queues: readonly QueueView[];
}

/** A replica's answer; `view` is null if there is none, and `reason` says why. */
export interface Answer {
  readonly place: number;
  readonly addr: Addr;
  readonly view: ReplicaView | null;
  /** The whole page. */
  readonly page: unknown;
  readonly reason: string;
}

/** Asks all replicas of a store. */
export async function askStatus(target: Target): Promise<Answer[]> {
  const { files, store } = target;
  const body = encode('StatusRequest', { topic_id: files.info.topic_id, store_id: store.store_id });
  const replies = await target.callAll('Status', body, TIMEOUT_MS);
  return replies.map((reply, index) => {
    const said = { place: index + 1, addr: reply.addr };
    if (reply.body === null) return { ...said, view: null, page: null, reason: reply.reason };
    const page: unknown = JSON.parse(decode('StatusResponse', reply.body).json);
    return { ...said, view: replicaView(page), page, reason: '' };
  });
}

/** Who leads each Paxos group: the place of a replica that says of itself that it does; null where none does. */
export function mastersOf(answers: readonly Answer[]): (number | null)[] {
  const groups = Math.max(0, ...answers.map(({ view }) => view?.masters.length ?? 0));
  return Array.from({ length: groups }, (_, group) => {
    return answers.find(({ place, view }) => view?.masters[group] === place)?.place ?? null;
  });
}

/** Each queue as the master of its group sees it, ascending. Queues of groups without a master are missing. */
export function queuesOf(answers: readonly Answer[]): QueueView[] {
  const masters = mastersOf(answers);
  return answers
    .flatMap(({ place, view }) => view?.queues.filter(({ group }) => masters[group] === place) ?? [])
    .sort((a, b) => a.queue - b.queue);
}

/** A line for each replica that did not answer. */
export function silences(answers: readonly Answer[]): string[] {
  return answers.flatMap(({ place, addr, view, reason }) =>
    view === null ? [`replica ${place} (${addr.ip}:${addr.port}): no answer: ${reason}`] : [],
  );
}

type Fields = Readonly<Record<string, unknown>>;

function replicaView(page: unknown): ReplicaView {
  const fields = fieldsOf(page);
  const ready = fieldsOf(fields['ready']);
  return {
    ready: ready['ok'] === true,
    reason: typeof ready['reason'] === 'string' ? ready['reason'] : '',
    votes: fields['votes'] === true,
    connected_peers: numberOf(fields['connected_peers']),
    masters: listOf(fields['groups']).map((group) => numberOrNull(fieldsOf(group)['master'])),
    queues: listOf(fields['queues']).map(queueView),
  };
}

function queueView(value: unknown): QueueView {
  const fields = fieldsOf(value);
  return {
    queue: numberOf(fields['queue']),
    group: numberOf(fields['group']),
    items: numberOf(fields['items']),
    stranded_items: numberOf(fields['stranded_items']),
    first_cursor: numberOrNull(fields['first_cursor']),
    last_cursor: numberOrNull(fields['last_cursor']),
    consumer_groups: listOf(fields['consumer_groups']).map((lag) => {
      const { consumer_group, acknowledged, handed_out, lag_items } = fieldsOf(lag);
      return {
        consumer_group: numberOf(consumer_group),
        acknowledged: numberOrNull(acknowledged),
        handed_out: numberOrNull(handed_out),
        lag_items: numberOf(lag_items),
      };
    }),
  };
}

function isFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** A store that is still reading its log has less to say. */
function fieldsOf(value: unknown): Fields {
  if (value === undefined) return {};
  if (!isFields(value)) throw new PhxError('PROTOBUF_PARSE', 'the status of a store is not what it should be');
  return value;
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

function numberOf(value: unknown): number {
  return typeof value === 'number' ? value : 0;
}

function numberOrNull(value: unknown): number | null {
  return typeof value === 'number' ? value : null;
}
