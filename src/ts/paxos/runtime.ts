import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { type Connections, Transport, type TransportOptions } from './transport/transport.js';

/** A node's access to clocks, timers, randomness and the network. The simulator supplies a deterministic one. */
export interface Runtime {
  /** A clock that stops while the machine sleeps. */
  monotonic_ms(): number;
  /** A clock that keeps running while the machine sleeps, but can be set. */
  wall_ms(): number;
  /** Calls `run` at this interval. Returns a function that cancels the timer. */
  every(interval_ms: number, run: () => void): () => void;
  /** Calls `run` once after the delay. Returns a function that cancels the timer. */
  after(delay_ms: number, run: () => void): () => void;
  /** Calls `run` once, after all I/O that is ready has been handled. */
  atEndOfTurn(run: () => void): void;
  /** An unpredictable 32-bit unsigned integer. Incarnation ids are built from these. */
  seed(): number;
  /** Listens for peers and connects to them, like `Transport.start`. */
  connect(options: TransportOptions): Promise<Connections>;
}

/** The runtime with real clocks and TCP connections. */
export const PROCESS_RUNTIME: Runtime = {
  monotonic_ms: () => performance.now(),
  wall_ms: () => Date.now(),
  every: (interval_ms, run) => {
    const timer = setInterval(run, interval_ms);
    return () => clearInterval(timer);
  },
  after: (delay_ms, run) => {
    const timer = setTimeout(run, delay_ms);
    return () => clearTimeout(timer);
  },
  atEndOfTurn: (run) => {
    setImmediate(run);
  },
  seed: () => randomBytes(4).readUInt32LE(),
  connect: (options) => Transport.start(options),
};
