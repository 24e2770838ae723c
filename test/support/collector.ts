import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

const TURNS_MAX = 200;
const LOOKS_MAX = 300;
const LOOK_MS = 10;

setFlagsFromString('--expose-gc');
/** Collects garbage at once: in the whole heap, or with `minor` among what is new. */
export const collect: (options?: { readonly type: 'minor' }) => void = runInNewContext('gc');

/** Collects garbage until at most `few` of the objects are there, or it seems that there will be no fewer; returns how many are. */
export async function leftOf(objects: readonly WeakRef<object>[], few: number): Promise<number> {
  const left = (): number => objects.filter((object) => object.deref() !== undefined).length;
  for (let turn = 0; turn < TURNS_MAX && left() > few; turn += 1) {
    // Who was asked for in a turn is kept until its end.
    await nextTurn();
    collect();
  }
  return left();
}

/** Whether small collections bring all buffers below so many bytes. They are freed on another thread, which tells nobody. */
export async function buffersFallBelow(bytes: number): Promise<boolean> {
  for (let looks = 0; looks < LOOKS_MAX; looks += 1) {
    collect({ type: 'minor' });
    if (process.memoryUsage().arrayBuffers < bytes) return true;
    await delay(LOOK_MS);
  }
  return false;
}
