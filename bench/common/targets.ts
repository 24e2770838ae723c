/** The project's goals for three stores with a sync before each acknowledgement and clients on the same two cores. */
import { figureOf, type Row } from './row.js';

type Limits = Readonly<Record<string, number>>;

export interface Goal {
  readonly name: string;
  readonly subject: string;
  readonly case: string;
  /** Of the bare processes, where that one has another name. */
  readonly bare_case?: string;
  /** 100 unless it says otherwise. */
  readonly payload_bytes?: number;
  /** Of any if it does not say. */
  readonly concurrency?: number;
  /** By names of figures or details. */
  readonly at_least?: Limits;
  readonly at_most?: Limits;
  /** The best durable queue of others on such a machine, with three replicas. */
  readonly peer?: Peer;
}

export interface Peer {
  readonly name: string;
  readonly items_per_s: number;
}

/** A goal and how near a row came to it. */
export interface Reached {
  readonly name: string;
  readonly engine: string;
  readonly key: string;
  readonly goal: number;
  readonly value: number;
  /** From 1 on it is met; null where nothing was to be little, and is. */
  readonly ratio: number | null;
  readonly met: boolean;
}

/** No callback of a store may keep its event loop for longer, in milliseconds of processor time. */
const CALLBACK_MS = 10;

export const GOALS: readonly Goal[] = [
  {
    name: '1 producer, one at a time',
    subject: 'enqueue',
    case: 'single',
    concurrency: 1,
    at_least: { items_per_s: 950 },
    at_most: { p50_ms: 1.05 },
    peer: { name: 'NATS', items_per_s: 653 },
  },
  {
    name: '10 producers, one at a time each',
    subject: 'enqueue',
    case: 'single',
    concurrency: 10,
    at_least: { items_per_s: 7_000 },
    at_most: { p50_ms: 1.6 },
    peer: { name: 'NATS', items_per_s: 2_702 },
  },
  {
    name: '100 enqueues under way in one process',
    subject: 'enqueue',
    case: 'window',
    concurrency: 100,
    at_least: { items_per_s: 45_000 },
    at_most: { p99_ms: 10 },
    peer: { name: 'Kafka', items_per_s: 12_346 },
  },
  {
    name: '1,000 under way',
    subject: 'enqueue',
    case: 'window',
    concurrency: 1_000,
    at_least: { items_per_s: 100_000 },
    at_most: { p50_ms: 12 },
    peer: { name: 'PhxQueue in C++', items_per_s: 23_629 },
  },
  {
    name: '10,000 under way',
    subject: 'enqueue',
    case: 'window',
    concurrency: 10_000,
    at_least: { items_per_s: 200_000 },
    peer: { name: 'Kafka', items_per_s: 97_456 },
  },
  {
    name: 'event loop of a store, 10,000 under way',
    subject: 'enqueue',
    case: 'window, watched',
    concurrency: 10_000,
    at_most: { store_callback_ms: CALLBACK_MS },
  },
  {
    name: '10,000 under way, 1 KiB',
    subject: 'enqueue',
    case: 'window',
    bare_case: 'window, growing',
    payload_bytes: 1_024,
    concurrency: 10_000,
    at_least: { items_per_s: 75_000 },
    peer: { name: 'NATS', items_per_s: 24_366 },
  },
  {
    name: 'one item an Add, 100 connections',
    subject: 'enqueue',
    case: 'single',
    concurrency: 100,
    at_least: { items_per_s: 9_000 },
    peer: { name: 'NATS', items_per_s: 8_773 },
  },
  {
    name: 'enqueue at half of the maximum',
    subject: 'enqueue',
    case: 'load 0.5',
    bare_case: '100000/s, growing',
    at_most: { p50_ms: 3, p99_ms: 10 },
  },
  {
    name: 'enqueue to handler at 500/s',
    subject: 'e2e',
    case: '500/s',
    at_most: { p50_ms: 1.6, p99_ms: 6 },
  },
  {
    name: 'enqueue to handler, of an idle queue',
    subject: 'wake',
    case: 'idle',
    at_most: { p50_ms: 5, p99_ms: 25 },
  },
  {
    name: 'backlog by bare Gets, acknowledged',
    subject: 'dequeue',
    case: 'get',
    at_least: { items_per_s: 300_000 },
    peer: { name: 'Kafka', items_per_s: 259_000 },
  },
  {
    name: 'backlog into a handler that does nothing',
    subject: 'dequeue',
    case: 'handler',
    at_least: { items_per_s: 100_000 },
    peer: { name: 'BullMQ', items_per_s: 5_271 },
  },
  {
    name: 'memory after 10 million items, 1 million unread',
    subject: 'footprint',
    case: 'memory',
    at_most: { settled_rss_mib: 200 },
  },
  {
    name: 'the same, while the last of them come',
    subject: 'footprint',
    case: 'memory',
    at_most: { store_rss_mib: 200 },
  },
  {
    name: 'written in the steady state, 1 KiB',
    subject: 'footprint',
    case: 'written',
    payload_bytes: 1_024,
    at_most: { written_per_payload_byte: 1.15 },
  },
  {
    name: '30 queues in 30 Paxos groups against 1',
    subject: 'mixed',
    case: '30 groups',
    at_least: { of_one_group: 0.7 },
  },
  {
    name: 'soak',
    subject: 'soak',
    case: 'soak',
    at_most: {
      rate_spread_percent: 10,
      rss_slope_percent: 1,
      fds_growth_percent: 5,
      disk_growth_percent: 5,
      not_handled: 0,
    },
  },
];

/** How near the rows came to all goals that they are about. */
export function reachedBy(rows: readonly Row[]): Reached[] {
  return rows.flatMap((row) =>
    GOALS.filter((each) => concerns(each, row)).flatMap(({ name, at_least = {}, at_most = {} }) => [
      ...Object.entries(at_least).flatMap(([key, goal]) => judged(row, name, key, goal, (value) => value / goal)),
      ...Object.entries(at_most).flatMap(([key, goal]) =>
        judged(row, name, key, goal, (value) => (value > 0 ? goal / value : null)),
      ),
    ]),
  );
}

/** Whether a goal is about a row. */
export function concerns(goal: Goal, row: Row): boolean {
  if (goal.subject !== row.subject || goal.case !== row.case) return false;
  if ((goal.payload_bytes ?? 100) !== row.payload_bytes) return false;
  return goal.concurrency === undefined || goal.concurrency === row.concurrency;
}

function judged(
  row: Row,
  name: string,
  key: string,
  goal: number,
  ratioOf: (value: number) => number | null,
): Reached[] {
  const value = figureOf(row, key);
  if (value === null) return [];
  const ratio = ratioOf(value);
  return [{ name, engine: row.engine, key, goal, value, ratio, met: ratio === null || ratio >= 1 }];
}
