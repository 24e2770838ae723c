/** Derives from a node's memory how much state it can hold. */
import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import type { MemoryLimits } from '../../shared/replica_resources.js';

/** The memory of a process without state, together with its requests in flight. */
const BASE_BYTES = 256 * 1024 * 1024;
/** A replica that installs a peer's checkpoint holds the old state, the checkpoint and the new state. */
const STATE_COPIES = 3;
/** A node that is too small for these rules may still use this fraction of its memory for state. */
const STATE_FRACTION_MIN = 1 / 16;

/** A node with less memory warns that it may exceed it. */
export const MEMORY_BYTES_MIN = 512 * 1024 * 1024;

/** The usual budget of a gateway, which a node has from 1 GiB on. */
const IN_FLIGHT_BYTES_MAX = 256 * 1024 * 1024;
/** Leaves room for the largest request and the largest reply. */
const IN_FLIGHT_BYTES_MIN = 32 * 1024 * 1024;

/** The size of the requests and replies that a node with this much memory may have in flight. */
export function inFlightBytes(memory_bytes: number): number {
  const bytes = Math.max(IN_FLIGHT_BYTES_MIN, memory_bytes / 8, (memory_bytes - BASE_BYTES) / 3);
  return Math.floor(Math.min(bytes, IN_FLIGHT_BYTES_MAX));
}

/** The memory of the container, or else of the machine. */
export function machineMemoryBytes(): number {
  // Without a limit, Node.js reports 0, undefined or a huge number, depending on its version.
  return Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem());
}

/** The limits of this process, if it may use `memory_bytes` in all. */
export function memoryLimits(memory_bytes: number): MemoryLimits {
  return {
    state_bytes_max: Math.floor(
      Math.max((memory_bytes - BASE_BYTES) / STATE_COPIES, memory_bytes * STATE_FRACTION_MIN),
    ),
    heap_bytes_max: Math.floor(getHeapStatistics().heap_size_limit / 2),
  };
}
