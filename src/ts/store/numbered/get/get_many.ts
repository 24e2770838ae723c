/**
 * GetMany: several Gets in one request, for queues that are mostly empty. Each is validated and served like a separate
 * Get. All are answered together, as soon as one of them has items, is refused or times out.
 */
import { GETS_MAX } from '../../../protocol/limits.js';
import { decode, encode } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import type { RpcCaller } from '../../../rpc/server/connection.js';
import type { RpcAnswer } from '../../../rpc/server/server.js';
import { partReply } from '../reply.js';
import type { GetCaller } from './get.js';
import { type ReplyBudget, SharedBudget } from './reply_budget.js';

/** Serves one Get. A long poll ends early when `caller` is gone. */
export type GetOne = (body: Uint8Array, caller: GetCaller, budget: ReplyBudget) => Promise<RpcAnswer>;

/**
 * Calls `get` for every Get in the request. Their items share a budget of about `bytes_max` bytes. Rejects with
 * PhxError PROTOBUF_PARSE if the outer request is malformed.
 */
export async function getMany(body: Uint8Array, caller: RpcCaller, bytes_max: number, get: GetOne): Promise<RpcAnswer> {
  const { gets } = decode('GetManyRequest', body);
  if (gets.length > GETS_MAX) return { result: RetCode.SIZE_TOO_LARGE, body: [] };
  const batch_caller = new BatchCaller(caller);
  const unsubscribe = caller.onGone(() => batch_caller.leave());
  const budget = new SharedBudget(bytes_max);
  const answers = await Promise.all(
    gets.map(async (each) => {
      const answer = await partReply(get(each, batch_caller, budget));
      batch_caller.leave();
      return answer;
    }),
  );
  unsubscribe();
  return { result: RetCode.OK, body: [encode('ManyResponse', { answers })] };
}

/**
 * The caller that the Gets of one GetMany share. It reports `gone` once the first Get is answered, which ends the long
 * polls of the others.
 */
class BatchCaller implements GetCaller {
  readonly connection: RpcCaller;
  readonly #on_gone = new Set<() => void>();
  #gone = false;

  constructor(connection: RpcCaller) {
    this.connection = connection;
  }

  get gone(): boolean {
    return this.#gone;
  }

  onGone(callback: () => void): () => void {
    if (this.#gone) queueMicrotask(callback);
    else this.#on_gone.add(callback);
    return () => this.#on_gone.delete(callback);
  }

  leave(): void {
    this.#gone = true;
    const callbacks = [...this.#on_gone];
    this.#on_gone.clear();
    for (const callback of callbacks) callback();
  }
}
