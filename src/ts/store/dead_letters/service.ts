/** RPC methods for dead letters: consumers bury, operators list, look at and drop them (docs/wire-format.md). */
import { PhxError } from '../../errors.js';
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { scanItem } from '../../protocol/add_request.js';
import { type DeadLetter, decode, encode } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { proposalRefusal } from '../../replica/leadership/mastership.js';
import type { RpcAnswer } from '../../rpc/server/server.js';
import type { StoreView } from '../config/store_view.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import { groupOfQueue } from '../queue/paxos_group.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../rpc/admission.js';
import { refusalReply } from '../rpc/reply.js';
import type { StoreStateMachine } from '../state/state_machine.js';
import { type BuriedItem, DEAD_LETTERS_PER_COMMAND_MAX, encodeBury, encodeDrop } from './command.js';
import { DEAD_LETTERS_FEATURE } from './feature.js';
import { deadLetterBytes, type StoredDeadLetter } from './state.js';

/** Most letters in one answer. */
const LISTED_MAX = 1_000;
const U32_MAX = 0xffff_ffff;

interface Parts {
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  /** Whether dead letters of this size fit on the disk; see retry_reserve.ts. */
  readonly admitRetry: (group: number, bytes: number) => boolean;
}

/** See the head of this file. Until `serve` is called the answer is that there is no master. */
export class DeadLetterService {
  readonly methods = {
    Bury: (body: Uint8Array): Promise<RpcAnswer> => this.#bury(body),
    DeadLetters: (body: Uint8Array): Promise<RpcAnswer> => this.#list(body),
    DropDeadLetter: (body: Uint8Array): Promise<RpcAnswer> => this.#drop(body),
  };
  readonly #view: () => StoreView;
  #parts: Parts | null = null;

  constructor(view: () => StoreView) {
    this.#view = view;
  }

  serve(parts: Parts): void {
    this.#parts = parts;
  }

  async #bury(body: Uint8Array): Promise<RpcAnswer> {
    const { topic_id, store_id, letters } = decode('BuryRequest', body);
    const [first] = letters;
    if (first === undefined) return refused(refusal(RetCode.ARG));
    const { queue_id } = first;
    const view = this.#view();
    const wrong = checkDestination(view, { topic_id, store_id, queue_id }) ?? checkLetters(view, queue_id, letters);
    if (wrong !== null) return refused(wrong);
    if (this.#parts === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine, admitRetry } = this.#parts;
    const group = groupOfQueue(queue_id, log.groups);
    const elsewhere = checkMaster(view, log, group);
    if (elsewhere !== null) return refused(elsewhere);
    const items = letters.map(buriedItem);
    // The cursor of an item that is not there would be that of a later one.
    if (items.some(({ cursor }) => cursor > machine.lastCursor(group))) return refused(refusal(RetCode.ARG));
    const bytes = items.reduce((sum, item) => sum + deadLetterBytes(item), machine.features(group).dead_letters.bytes);
    if (bytes > view.dead_letter_bytes_max / log.groups) return refused(refusal(RetCode.SIZE_TOO_LARGE));
    // This code makes the consumer write the letters to its own file and go on.
    if (!admitRetry(group, body.length)) return refused(refusal(RetCode.SIZE_TOO_LARGE));
    const failed = await this.#propose(group, encodeBury(Date.now(), items));
    return failed ?? { result: RetCode.OK, body: [encode('BuryResponse', { redirect_addr: {} })] };
  }

  async #list(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('DeadLettersRequest', body);
    const wrong = this.#checkStore(request);
    if (wrong !== null) return refused(wrong);
    if (this.#parts === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine } = this.#parts;
    const limit = request.limit === 0 ? LISTED_MAX : Math.min(request.limit, LISTED_MAX);
    const led = Array.from({ length: log.groups }, (_, group) => group).filter(
      (group) => log.mastership(group).role === 'master',
    );
    const found = led.flatMap((group) => {
      const letters = [...machine.features(group).dead_letters.all()];
      return letters.map((letter) => ({ letter, id: letter.number * log.groups + group }));
    });
    const { letter_id, after_letter_id, consumer_group_id, pub_id } = request;
    const letters = found
      .filter(({ id }) => (letter_id === 0n ? id > after_letter_id : id === Number(letter_id)))
      .filter(({ letter }) => consumer_group_id === 0 || letter.consumer_group === consumer_group_id)
      .filter(({ letter }) => pub_id === 0 || letter.pub_id === pub_id)
      .sort((one, other) => one.id - other.id)
      .slice(0, limit)
      .map(({ letter, id }) => described(letter, id, letter_id !== 0n));
    const answer = encode('DeadLettersResponse', {
      letters,
      groups_led: led.length,
      groups: log.groups,
      led_group_ids: led,
    });
    return { result: RetCode.OK, body: [answer] };
  }

  async #drop(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('DropDeadLetterRequest', body);
    const wrong = this.#checkStore(request);
    if (wrong !== null) return refused(wrong);
    if (this.#parts === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine } = this.#parts;
    const id = Number(request.letter_id);
    const group = id % log.groups;
    const number = (id - group) / log.groups;
    const elsewhere = checkMaster(this.#view(), log, group);
    if (elsewhere !== null) return refused(elsewhere);
    const dropped = machine.features(group).dead_letters.get(number) !== undefined;
    const failed = dropped ? await this.#propose(group, encodeDrop([number])) : null;
    return failed ?? { result: RetCode.OK, body: [encode('DropDeadLetterResponse', { dropped, redirect_addr: {} })] };
  }

  /** Null once it is applied. */
  async #propose(group: number, command: readonly Uint8Array[]): Promise<RpcAnswer | null> {
    if (this.#parts === null) return refused(refusal(RetCode.NO_MASTER));
    const { log } = this.#parts;
    try {
      await log.propose(group, command, DEAD_LETTERS_FEATURE.level);
      return null;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return refused(proposalRefusal(error, () => checkMaster(this.#view(), log, group)));
    }
  }

  #checkStore({ topic_id, store_id }: { readonly topic_id: number; readonly store_id: number }): Refusal | null {
    const view = this.#view();
    if (topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
    return store_id === view.store_id ? null : refusal(RetCode.RANGE_STORE);
  }
}

/** Throws PROTOBUF_PARSE for an item that cannot be read. */
function checkLetters(view: StoreView, queue_id: number, letters: readonly DeadLetter[]): Refusal | null {
  let bytes = 0;
  for (const { queue_id: queue, consumer_group_id, cursor_id, attempts, pub_id, item } of letters) {
    if (queue !== queue_id || pub_id < 0 || attempts > U32_MAX) return refusal(RetCode.ARG);
    if (cursor_id === 0n || cursor_id > BigInt(Number.MAX_SAFE_INTEGER)) return refusal(RetCode.ARG);
    if (consumer_group_id < 1 || consumer_group_id > CONSUMER_GROUP_MAX) return refusal(RetCode.RANGE_CONSUMER_GROUP);
    if (scanItem(item).topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
    bytes += item.length;
  }
  const is_much = letters.length > DEAD_LETTERS_PER_COMMAND_MAX || bytes > view.items_byte_size_limit;
  return is_much ? refusal(RetCode.SIZE_TOO_LARGE) : null;
}

function buriedItem({
  queue_id,
  cursor_id,
  consumer_group_id,
  pub_id,
  attempts,
  reason,
  item,
}: DeadLetter): BuriedItem {
  const place = { queue_id, cursor: Number(cursor_id), consumer_group: consumer_group_id };
  return { ...place, pub_id, attempts, reason, item };
}

function described(letter: StoredDeadLetter, id: number, with_item: boolean): DeadLetter {
  const { queue_id, cursor, consumer_group, pub_id, attempts, time_ms, reason, item } = letter;
  return {
    letter_id: BigInt(id),
    queue_id,
    cursor_id: BigInt(cursor),
    consumer_group_id: consumer_group,
    pub_id,
    attempts,
    time_ms: BigInt(time_ms),
    reason,
    item: with_item ? item : new Uint8Array(0),
  };
}

function refused({ code, redirect }: Refusal): RpcAnswer {
  return { result: code, body: refusalReply(redirect) };
}
