import { randomBytes } from 'node:crypto';
import { LONG_TASKS } from '../common/throttling/turn_budget.js';
import { type Environment, PROCESS_ENVIRONMENT } from '../common/time/environment.js';
import { every } from '../common/time/periodic.js';
import { type Connections, Transport, type TransportOptions } from './transport/transport.js';

/** A node's access to clocks, timers, randomness and the network. The simulator supplies a deterministic one. */
export interface Runtime extends Environment {
  /** Calls `run` at this interval. Returns a function that cancels the timer. */
  every(interval_ms: number, run: () => void): () => void;
  /** Calls `run` once, after all I/O that is ready has been handled. */
  atEndOfTurn(run: () => void): void;
  /** A count that rises while this thread works on requests that need several turns of the event loop. */
  longTaskSteps?(): number;
  /** An unpredictable 32-bit unsigned integer. Incarnation ids are built from these. */
  seed(): number;
  /** Listens for peers and connects to them, like `Transport.start`. */
  connect(options: TransportOptions): Promise<Connections>;
}

/** The runtime with real clocks and TCP connections. */
export const PROCESS_RUNTIME: Runtime = {
  ...PROCESS_ENVIRONMENT,
  every: (interval_ms, run) => every(interval_ms, run).stop,
  atEndOfTurn: (run) => {
    setImmediate(run);
  },
  longTaskSteps: () => LONG_TASKS.deferrals,
  seed: () => randomBytes(4).readUInt32LE(),
  connect: (options) => Transport.start(options),
};
