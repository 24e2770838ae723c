/** Observes the calls, timers and warnings of a virtual store's background work. */
import type { NamedQueuesOptions } from '../../../../../src/ts/store/host/context.js';
import { MASTER_LIMITS, type MasterLimits } from '../../../../../src/ts/store/host/limits.js';
import { NamedQueues } from '../../../../../src/ts/store/host/named_queues.js';
import type { VirtualClock } from '../../../../support/virtual_clock.js';
import type { VirtualCluster, VirtualStore } from '../../../../support/virtual_store.js';

/** The interval of a store's sweep. */
export const SWEEP_MS = 1_000;

/** A call between two processes. */
export interface RecordedCall {
  readonly store_id: number;
  readonly body: Uint8Array;
  readonly at_ms: number;
}

/** Records the calls from now on. The result returns those of one method. */
export function recordCalls({ rpc, clock }: VirtualCluster): (method: string) => RecordedCall[] {
  const calls = new Map<string, RecordedCall[]>();
  const callsOf = (method: string) => calls.get(method) ?? [];
  const { call } = rpc;
  rpc.call = (...request) => {
    const [{ port }, , method, body] = request;
    calls.set(method, [...callsOf(method), { store_id: port, body, at_ms: clock.monotonic_ms() }]);
    return call(...request);
  };
  return callsOf;
}

/** Returns a live set with the timers that are set from now on, until they fire or are cancelled. */
export function watchTimers(clock: VirtualClock): ReadonlySet<object> {
  const pending = new Set<object>();
  const after = clock.after.bind(clock);
  clock.after = (delay_ms, run) => {
    const timer = {};
    pending.add(timer);
    const cancel = after(delay_ms, () => {
      pending.delete(timer);
      run();
    });
    return () => {
      pending.delete(timer);
      cancel();
    };
  };
  return pending;
}

/** Replaces the process of a store by one with other limits and options. */
export function restartWith(
  cluster: VirtualCluster,
  store: VirtualStore,
  limits: Partial<MasterLimits>,
  options: Pick<NamedQueuesOptions, 'garbage_bytes_min'> = {},
): void {
  cluster.createQueues = (_store, usual) =>
    new NamedQueues({ ...usual, ...options, limits: { ...MASTER_LIMITS, ...limits } });
  store.restart();
}

/** Makes a store a follower that knows no master. */
export function depose({ log }: VirtualStore): void {
  log.role = () => ({ role: 'unknown' });
}

/** The warnings that a store has logged. */
export function warningsOf({ lines }: VirtualStore): string[] {
  return lines.filter((line) => line.startsWith('WARN'));
}

/** The differences between neighbouring times. */
export function gapsBetween(times: readonly number[]): number[] {
  return times.slice(1).map((at_ms, index) => at_ms - (times[index] ?? 0));
}
