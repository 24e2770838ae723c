import { PhxQueueError } from '../base/errors.js';

const DECLARED = { stable_keys: true };

/**
 * Decides whether the receives of one queue have the field `stable_keys`. Older nodes refuse that field, so a client
 * adds it after the queue has asked for it, or volunteers it until a node refuses it.
 */
export class StableKeysDeclaration {
  #state: 'absent' | 'volunteered' | 'asked' = 'absent';

  /** Whether the queue has asked for the field, which it does if it has the setting. */
  get is_declared(): boolean {
    return this.#state === 'asked';
  }

  /** Adds the field although the queue has not asked for it. */
  volunteer(): void {
    if (this.#state === 'absent') this.#state = 'volunteered';
  }

  /** Runs a receive with the fields that it must add, and runs it again if a refusal has changed those. */
  async run<Result>(receive: (fields: object, is_second: boolean) => Promise<Result>): Promise<Result> {
    const state = this.#state;
    try {
      return await receive(state === 'absent' ? {} : DECLARED, false);
    } catch (error) {
      if (!(error instanceof PhxQueueError)) throw error;
      // The stream of an older node does not name the field.
      if (state === 'volunteered' && (error.field === 'stable_keys' || error.code === 'invalid_request')) {
        this.#state = 'absent';
        return receive({}, true);
      }
      if (state !== 'absent' || error.field !== 'stable_keys') throw error;
      this.#state = 'asked';
      return receive(DECLARED, true);
    }
  }
}
