/** The workloads of the `peers` benchmark, and how one round of each is measured. */
import { type CallStats, measureClosedLoop, measureOpenLoop } from '../common/calls.js';
import type { Broker } from './broker.js';

/** The consumer's limit in every workload. */
const PREFETCH = 1_000;

/** A load that every system gets. */
export interface Workload {
  /** The value of `--only` that selects it. */
  readonly part: string;
  readonly name: string;
  readonly payload_bytes: number;
  /** The messages in flight, or 0 for an open loop at `rate_per_s`. */
  readonly concurrency: number;
  readonly rate_per_s?: number;
  /** Whether each message in flight has its own key. */
  readonly keyed?: boolean;
  /** Without a consumer a call ends when its message is stored. With one, it also waits until the handler has it. */
  readonly consumed: boolean;
}

const CYCLE = { concurrency: 1_000, consumed: true } as const;

export const WORKLOADS: readonly Workload[] = [
  { part: 'cycle', name: 'whole cycle', payload_bytes: 100, ...CYCLE },
  { part: 'keyed', name: 'whole cycle, 1,000 keys', payload_bytes: 100, keyed: true, ...CYCLE },
  { part: 'large', name: 'whole cycle, 1 KiB', payload_bytes: 1_024, ...CYCLE },
  { part: 'single', name: 'one send at a time', payload_bytes: 100, concurrency: 1, consumed: false },
  {
    part: 'latency',
    name: 'send to handler at 500/s',
    payload_bytes: 100,
    concurrency: 0,
    rate_per_s: 500,
    consumed: true,
  },
];

let queues_created = 0;

/** Measures one round on a new queue. */
export async function measureRound(broker: Broker, workload: Workload, seconds: number): Promise<CallStats> {
  const { payload_bytes, concurrency, rate_per_s, keyed, consumed } = workload;
  queues_created += 1;
  const queue = await broker.createQueue(`bench-${queues_created}`);
  /** By the number with which a body starts. */
  const arrivals = new Map<number, () => void>();
  if (consumed) await queue.consume(PREFETCH, (body) => arrivals.get(Number.parseInt(body, 10))?.());
  let sent = 0;
  const call = async (caller: number): Promise<boolean> => {
    sent += 1;
    const number = sent;
    const arrival = consumed && new Promise<void>((resolve) => arrivals.set(number, resolve));
    await queue.send(String(number).padEnd(payload_bytes, '.'), keyed ? String(caller) : undefined);
    await arrival;
    arrivals.delete(number);
    return true;
  };
  const servers = broker.pids.map((pid) => ({ pid, writtenBytes: async () => 0 }));
  const calls = { seconds, items: 1, payload_bytes, servers, call };
  const stats = await (rate_per_s === undefined
    ? measureClosedLoop({ callers: concurrency, ...calls })
    : measureOpenLoop({ calls_per_s: rate_per_s, ...calls }));
  await queue.delete();
  return { ...stats, written_per_payload_byte: null };
}
