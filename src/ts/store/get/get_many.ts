/**
 * GetMany: several Gets in one body, for queues that mostly have nothing. Each is checked and served as one that comes by itself, but all
 * are answered together, as soon as one of them has items, is refused, or has waited for long enough.
 */
import { GETS_MAX } from '../../protocol/limits.js';
import { decode, encode } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import { answerOf } from '../rpc/part_answer.js';
import type { GetCaller } from './get.js';
import { type ReplyRoom, SharedRoom } from './reply_budget.js';

/** Serves one Get. It waits until it has something, or `caller` is gone. */
export type GetOne = (body: Uint8Array, caller: GetCaller, room: ReplyRoom) => Promise<RpcAnswer>;

/**
 * Hands all Gets of a request to `get`; their items take about `bytes_max` bytes at most. Rejects with PhxError PROTOBUF_PARSE if the
 * request itself is malformed.
 */
export async function getMany(body: Uint8Array, caller: RpcCaller, bytes_max: number, get: GetOne): Promise<RpcAnswer> {
  const { gets } = decode('GetManyRequest', body);
  if (gets.length > GETS_MAX) return { result: RetCode.SIZE_TOO_LARGE, body: [] };
  const together = new TogetherCaller(caller);
  const forget = caller.onGone(() => together.leave());
  const room = new SharedRoom(bytes_max);
  const answers = await Promise.all(
    gets.map(async (each) => {
      const answer = await answerOf(get(each, together, room));
      together.leave();
      return answer;
    }),
  );
  forget();
  return { result: RetCode.OK, body: [encode('ManyResponse', { answers })] };
}

/** Whom the Gets of a request wait for: he leaves with the first answer. */
class TogetherCaller implements GetCaller {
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
