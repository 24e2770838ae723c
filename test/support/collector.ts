import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

const TURNS_MAX = 200;
const POLLS_MAX = 300;
const POLL_MS = 10;

setFlagsFromString('--expose-gc');
/** Forces a full garbage collection, or with `minor` a collection of the young generation. */
export const collect: (options?: { readonly type: 'minor' }) => void = runInNewContext('gc');

/**
 * Collects garbage until at most `few` of the objects survive, or TURNS_MAX is reached. Returns the number of
 * survivors.
 */
export async function countSurvivors(objects: readonly WeakRef<object>[], few: number): Promise<number> {
  const left = (): number => objects.filter((object) => object.deref() !== undefined).length;
  for (let turn = 0; turn < TURNS_MAX && left() > few; turn += 1) {
    // `deref` keeps its target alive until the end of the current event loop turn.
    await nextTurn();
    collect();
  }
  return left();
}

/**
 * Resolves to true if minor collections bring ArrayBuffer memory below `bytes`. It has to poll, because V8 frees
 * buffers on another thread.
 */
export async function buffersFallBelow(bytes: number): Promise<boolean> {
  for (let polls = 0; polls < POLLS_MAX; polls += 1) {
    collect({ type: 'minor' });
    if (process.memoryUsage().arrayBuffers < bytes) return true;
    await delay(POLL_MS);
  }
  return false;
}
