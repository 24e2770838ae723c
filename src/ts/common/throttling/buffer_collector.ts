/**
 * Frees dead buffers while they are still young. Large bodies fill buffers, but hardly V8's heap, so they cause no minor
 * collection. V8 would instead mark the whole heap several times a second, which can take half of a node's CPU time.
 */
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** The size of all buffers is checked after this many bytes of traffic. */
const CHECK_BYTES = 512 * 1024;
/** A buffer that survives two minor collections is old, so this must exceed the usual size of the buffers in use. */
const GROWTH_BYTES_MAX = 16 * 1024 * 1024;
/** V8 counts new buffers as growth of its heap. While they keep coming, even a small heap may grow by this much. */
const HEAP_GROWTH_BYTES = 96 * 1024 * 1024;
/** The usual limit of that growth returns after this long without a collection. */
const QUIET_MS = 3_000;
const GROWTH_OPTION = '--heap-growing-percent=';

let unchecked_bytes = 0;
/** The lowest size of all buffers since the last collection. */
let lowest_bytes = Number.POSITIVE_INFINITY;
let quiet_timer: NodeJS.Timeout | undefined;
let collect: ((options: { type: 'minor' }) => void) | undefined;

/** Counts bytes that a server has received, written or read, and runs a minor collection if buffers have piled up. */
export function countTraffic(bytes: number): void {
  unchecked_bytes += bytes;
  if (unchecked_bytes < CHECK_BYTES) return;
  unchecked_bytes = 0;
  const { external_memory, used_heap_size } = getHeapStatistics();
  lowest_bytes = Math.min(lowest_bytes, external_memory);
  if (external_memory - lowest_bytes < GROWTH_BYTES_MAX) return;
  lowest_bytes = external_memory;
  if (quiet_timer !== undefined) allowGrowth((100 * HEAP_GROWTH_BYTES) / used_heap_size);
  quiet_timer = quiet_timer?.refresh() ?? setTimeout(onQuiet, QUIET_MS).unref();
  collect ??= loadCollector();
  collect({ type: 'minor' });
}

function onQuiet(): void {
  quiet_timer = undefined;
  allowGrowth(0);
}

/** The launcher's value is the minimum. Without one, V8 chooses the growth itself. */
function allowGrowth(percent: number): void {
  const usual = process.execArgv.findLast((option) => option.startsWith(GROWTH_OPTION))?.slice(GROWTH_OPTION.length);
  if (usual !== undefined) setFlagsFromString(GROWTH_OPTION + Math.max(Number(usual), Math.round(percent)));
}

/** V8 adds `gc` to the contexts that are created while its option is set. */
function loadCollector(): NonNullable<typeof collect> {
  const exposed = runInNewContext('globalThis.gc');
  if (exposed !== undefined) return exposed;
  setFlagsFromString('--expose-gc');
  const gc = runInNewContext('gc');
  setFlagsFromString('--no-expose-gc');
  return gc;
}
