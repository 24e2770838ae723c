/** Counts the objects that cost most on the path of a message. A test that uses it needs a process of its own. */
import { promiseHooks } from 'node:v8';

/** The number of messages over which the counts are averaged. */
export const MESSAGES = 1_000;

/** What a process has created for each message. */
export interface Creations {
  readonly promises: number;
  readonly abort_controllers: number;
}

/** Counts while `run` lasts. Every `await` counts as a promise. */
export async function countCreations(run: () => Promise<unknown>): Promise<Creations> {
  let [promises, abort_controllers] = [0, 0];
  const Original = AbortController;
  globalThis.AbortController = class extends Original {
    constructor() {
      super();
      abort_controllers += 1;
    }
  };
  const stop = promiseHooks.onInit(() => promises++);
  await run();
  stop();
  globalThis.AbortController = Original;
  return { promises: promises / MESSAGES, abort_controllers: abort_controllers / MESSAGES };
}
