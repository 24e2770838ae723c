import { PhxError } from '../../../errors.js';
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import { scanItem } from '../../../protocol/add_request.js';
import { type DeadLetter, decode, encode, type Init } from '../../../protocol/messages.js';
import { RetCode } from '../../../protocol/ret_code.js';
import { proposalRefusal } from '../../../replica/leadership/mastership.js';
import type { RpcAnswer } from '../../../rpc/server/server.js';
import type { StoreView } from '../../host/config/store_view.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { checkDestination, checkMaster, type Refusal, refusal } from '../../shared/admission.js';
import { groupOfQueue } from '../../shared/paxos_group.js';
import { storeTime } from '../../shared/store_time.js';
import { CONSUMER_GROUP_MAX } from '../queue/cursors.js';
import { refusalReply } from '../reply.js';
import { type BuriedItem, DEAD_LETTERS_PER_COMMAND_MAX, encodeBury, encodeDrop } from './command.js';
import { DEAD_LETTERS_FEATURE } from './feature.js';
import { deadLetterBytes, type StoredDeadLetter } from './state.js';

/** Maximum number of dead letters in one reply. */
const LISTED_MAX = 1_000;
/** Bounds the size of a listing. Only producers of the C++ original write longer ids. */
const CLIENT_ID_CHARACTERS_MAX = 1_024;
const U32_MAX = 0xffff_ffff;

interface Dependencies {
  readonly log: ReplicatedLog;
  readonly machine: StoreStateMachine;
  /** Whether dead letters of this size fit on the disk; see store/shared/disk_budget.ts. */
  readonly admitRetry: (group: number, bytes: number) => boolean;
}

/**
 * The dead-letter RPCs: consumers bury items; operators list, read and drop them (docs/from-files/wire-protocol.md).
 * Every method returns NO_MASTER until `serve` is called.
 *
 * The id of a dead letter is `number * groups + group`, where `number` is its serial number in Paxos group `group`, and
 * `groups` is the number of Paxos groups. The id therefore identifies the Paxos group, and ascends within it.
 */
export class DeadLetterService {
  readonly methods = {
    Bury: (body: Uint8Array): Promise<RpcAnswer> => this.#bury(body),
    DeadLetters: (body: Uint8Array): Promise<RpcAnswer> => this.#list(body),
    DropDeadLetter: (body: Uint8Array): Promise<RpcAnswer> => this.#drop(body),
  };
  readonly #view: () => StoreView;
  #dependencies: Dependencies | null = null;

  constructor(view: () => StoreView) {
    this.#view = view;
  }

  serve(dependencies: Dependencies): void {
    this.#dependencies = dependencies;
  }

  async #bury(body: Uint8Array): Promise<RpcAnswer> {
    const { topic_id, store_id, letters } = decode('BuryRequest', body);
    const [first] = letters;
    if (first === undefined) return refused(refusal(RetCode.ARG));
    const { queue_id } = first;
    const view = this.#view();
    const invalid =
      checkDestination(view, { topic_id, store_id, queue_id }) ?? checkDeadLetters(view, queue_id, letters);
    if (invalid !== null) return refused(invalid);
    if (this.#dependencies === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine, admitRetry } = this.#dependencies;
    const group = groupOfQueue(queue_id, log.groups);
    const not_master = checkMaster(view, log, group);
    if (not_master !== null) return refused(not_master);
    const items = letters.map(buriedItem);
    // A cursor beyond the newest item would later belong to a different item.
    if (items.some(({ cursor }) => cursor > machine.lastCursor(group))) return refused(refusal(RetCode.ARG));
    const bytes = items.reduce((sum, item) => sum + deadLetterBytes(item), machine.features(group).dead_letters.bytes);
    if (bytes > view.dead_letter_bytes_max / log.groups) return refused(refusal(RetCode.SIZE_TOO_LARGE));
    // On SIZE_TOO_LARGE the consumer writes the dead letters to its local file and continues.
    if (!admitRetry(group, body.length)) return refused(refusal(RetCode.SIZE_TOO_LARGE));
    const failed = await this.#propose(group, encodeBury(storeTime({ log, machine }), items));
    return failed ?? { result: RetCode.OK, body: [encode('BuryResponse', { redirect_addr: {} })] };
  }

  async #list(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('DeadLettersRequest', body);
    const invalid = this.#checkStore(request);
    if (invalid !== null) return refused(invalid);
    if (this.#dependencies === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine } = this.#dependencies;
    const limit = request.limit === 0 ? LISTED_MAX : Math.min(request.limit, LISTED_MAX);
    const led_groups = Array.from({ length: log.groups }, (_, group) => group).filter(
      (group) => log.mastership(group).role === 'master',
    );
    const found = led_groups.flatMap((group) => {
      const letters = [...machine.features(group).dead_letters.all()];
      return letters.map((dead_letter) => ({ dead_letter, id: dead_letter.number * log.groups + group }));
    });
    const { letter_id, after_letter_id, consumer_group_id, pub_id } = request;
    const letters = found
      .filter(({ id }) => (letter_id === 0n ? id > after_letter_id : id === Number(letter_id)))
      .filter(({ dead_letter }) => consumer_group_id === 0 || dead_letter.consumer_group === consumer_group_id)
      .filter(({ dead_letter }) => pub_id === 0 || dead_letter.pub_id === pub_id)
      .sort((one, other) => one.id - other.id)
      .slice(0, limit)
      .map(({ dead_letter, id }) => toMessage(dead_letter, id, letter_id !== 0n));
    const reply = encode('DeadLettersResponse', {
      letters,
      groups_led: led_groups.length,
      groups: log.groups,
      led_group_ids: led_groups,
    });
    return { result: RetCode.OK, body: [reply] };
  }

  async #drop(body: Uint8Array): Promise<RpcAnswer> {
    const request = decode('DropDeadLetterRequest', body);
    const invalid = this.#checkStore(request);
    if (invalid !== null) return refused(invalid);
    if (this.#dependencies === null) return refused(refusal(RetCode.NO_MASTER));
    const { log, machine } = this.#dependencies;
    const id = Number(request.letter_id);
    const group = id % log.groups;
    const number = (id - group) / log.groups;
    const not_master = checkMaster(this.#view(), log, group);
    if (not_master !== null) return refused(not_master);
    const dropped = machine.features(group).dead_letters.get(number) !== undefined;
    const failed = dropped ? await this.#propose(group, encodeDrop([number])) : null;
    return failed ?? { result: RetCode.OK, body: [encode('DropDeadLetterResponse', { dropped, redirect_addr: {} })] };
  }

  /** Resolves to null once the command is applied, or to the refusal if the proposal fails. */
  async #propose(group: number, command: readonly Uint8Array[]): Promise<RpcAnswer | null> {
    if (this.#dependencies === null) return refused(refusal(RetCode.NO_MASTER));
    const { log } = this.#dependencies;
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

/** Validates the dead letters of a Bury request. Throws PROTOBUF_PARSE for a malformed item. */
function checkDeadLetters(view: StoreView, queue_id: number, letters: readonly DeadLetter[]): Refusal | null {
  let bytes = 0;
  for (const { queue_id: queue, consumer_group_id, cursor_id, attempts, pub_id, item } of letters) {
    if (queue !== queue_id || pub_id < 0 || attempts > U32_MAX) return refusal(RetCode.ARG);
    if (cursor_id === 0n || cursor_id > BigInt(Number.MAX_SAFE_INTEGER)) return refusal(RetCode.ARG);
    if (consumer_group_id < 1 || consumer_group_id > CONSUMER_GROUP_MAX) return refusal(RetCode.RANGE_CONSUMER_GROUP);
    if (scanItem(item).topic_id !== view.topic_id) return refusal(RetCode.RANGE_TOPIC);
    bytes += item.length;
  }
  const is_too_large = letters.length > DEAD_LETTERS_PER_COMMAND_MAX || bytes > view.items_byte_size_limit;
  return is_too_large ? refusal(RetCode.SIZE_TOO_LARGE) : null;
}

function buriedItem(message: DeadLetter): BuriedItem {
  const { queue_id, cursor_id, consumer_group_id, pub_id, attempts, reason, item } = message;
  return { queue_id, cursor: Number(cursor_id), consumer_group: consumer_group_id, pub_id, attempts, reason, item };
}

function toMessage(dead_letter: StoredDeadLetter, id: number, with_item: boolean): Init<DeadLetter> {
  const { queue_id, cursor, consumer_group, pub_id, attempts, time_ms, reason, item } = dead_letter;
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
    ...listedMeta(item),
  };
}

function listedMeta(item: Uint8Array): Pick<Init<DeadLetter>, 'meta'> {
  try {
    const { meta } = decode('QItem', item);
    return { meta: { uin: meta?.uin ?? 0n, client_id: (meta?.client_id ?? '').slice(0, CLIENT_ID_CHARACTERS_MAX) } };
  } catch (error) {
    // Bury does not parse every field, and one malformed item must not break the listing.
    if (error instanceof PhxError) return {};
    throw error;
  }
}

function refused({ code, redirect }: Refusal): RpcAnswer {
  return { result: code, body: refusalReply(redirect) };
}
