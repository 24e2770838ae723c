import { PhxQueueError } from '../base/errors.js';

/**
 * Decides whether the receives of one queue have the field `stable_keys`. Older nodes refuse that field, so a client
 * adds it only after the queue has asked for it.
 */
export class StableKeysDeclaration {
  #fields: { readonly stable_keys?: true } = {};

  /** Whether the queue has asked for the field, which it does if it has the setting. */
  get is_declared(): boolean {
    return this.#fields.stable_keys === true;
  }

  /** Runs a receive with the fields that it must add, and runs it again if the queue has refused it for lack of the declaration. */
  async run<Result>(receive: (fields: object, is_second: boolean) => Promise<Result>): Promise<Result> {
    const fields = this.#fields;
    try {
      return await receive(fields, false);
    } catch (error) {
      const is_refusal = error instanceof PhxQueueError && error.field === 'stable_keys';
      if (!is_refusal || fields.stable_keys) throw error;
      this.#fields = { stable_keys: true };
      return receive(this.#fields, true);
    }
  }
}
