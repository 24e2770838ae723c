/** A driver of moves whose catalog is a list in memory, and whose stores answer as a test says. */

import { lineLogger } from '../../../../../src/ts/common/diagnostics/logger.js';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { complete } from '../../../../../src/ts/protocol/complete.js';
import type {
  CopyRequest,
  CopyStatus,
  Init,
  Move,
  MoveStepRequest,
  QueueEntry,
} from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import type {
  CatalogMaster,
  MovesDecision,
} from '../../../../../src/ts/store/cluster/catalog/master/catalog_master.js';
import { MoveList } from '../../../../../src/ts/store/cluster/catalog/state/move_list.js';
import type { CopyAddress } from '../../../../../src/ts/store/cluster/moves/master/copies.js';
import { MoveDriver } from '../../../../../src/ts/store/cluster/moves/master/driver.js';
import type { QueueContext } from '../../../../../src/ts/store/host/context.js';
import type { QueueConnection } from '../../../../../src/ts/store_client/queues/connection/connection.js';
import { VirtualClock } from '../../../../support/virtual_clock.js';

export const EPOCH = 50;
/** The time for which a source copies before it answers. */
export const TURN_MS = 500;
const SOURCE_NUMBER = 1;
const PLENTY = { disk_bytes: 2 ** 40, memory_bytes: 2 ** 40, heap_bytes: 2 ** 40, state_bytes: 2 ** 40 };

type Answer = Init<CopyStatus> | Error;
type Request = Init<MoveStepRequest & CopyRequest>;

export const silence = () => new QueueError('unavailable', 'connection refused');
export const failure = () => new QueueError('overloaded', 'the store is busy');

/** The two copies of one move. Its public fields are their answers. */
export class ScriptedMove {
  source: Answer = { state: 'serving' };
  target: Answer = { state: 'arriving', epoch: EPOCH, room: PLENTY };
  /** The answer to CopyPartition, and the time that it takes. */
  upload: Answer = { state: 'arriving' };
  upload_ms = TURN_MS;
  /** Each call as its copy and its step, such as "source thaw", "target status" or "upload". */
  readonly calls: string[] = [];
  may_freeze = false;
  readonly id: number;
  readonly entry: QueueEntry;

  constructor(id: number, from_store: number) {
    this.id = id;
    const partitions = [{ store_id: from_store, queue_id: SOURCE_NUMBER }];
    this.entry = complete('QueueEntry', { name: `queue-${id}`, queue_uid: id, partitions });
  }

  get has_begun(): boolean {
    return this.calls.length > 0;
  }
}

/** The driver with its surroundings. Call `driver.sweep` to start it. */
export class ScriptedDriver {
  readonly clock = new VirtualClock();
  readonly moves = new MoveList();
  readonly fatal: unknown[] = [];
  readonly driver: MoveDriver;
  leads = (): boolean => true;
  readonly #scripts: ScriptedMove[] = [];

  constructor() {
    const catalog = {
      moves: this.moves,
      version: 2 * EPOCH,
      get: (name: string) => this.#scripts.find(({ entry }) => entry.name === name)?.entry,
    };
    const options = {
      environment: this.clock,
      logger: lineLogger(() => undefined),
      machine: { features: () => ({ catalog }) },
      view: () => ({}),
      onFatal: (error: unknown) => this.fatal.push(error),
    };
    const context = { options, leads: () => this.leads() };
    const connection = { callAddress: this.#answer.bind(this) };
    const changeMoves = async (decide: (directory: object) => MovesDecision) =>
      this.moves.apply(complete('MovesChange', decide({ catalog })?.moves ?? {}));
    this.driver = new MoveDriver(
      context as unknown as QueueContext,
      connection as unknown as QueueConnection,
      { changeMoves } as unknown as CatalogMaster,
    );
  }

  /** Records the move of a new queue. */
  add(from_store = 1, to_store = 2, fields: Partial<Move> = {}): ScriptedMove {
    const script = new ScriptedMove(this.#scripts.length + 1, from_store);
    const { id, entry } = script;
    const route = { from_store, from_number: SOURCE_NUMBER, to_store, to_number: SOURCE_NUMBER + 1 };
    const move = { id, queue: entry.name, queue_uid: id, epoch: EPOCH, phase: 'copying', ...route, ...fields };
    this.#scripts.push(script);
    this.moves.by_id.set(id, complete('Move', move));
    return script;
  }

  /** Starts the moves whose turn it is, and lets some time pass. */
  async run(duration_ms: number): Promise<void> {
    this.driver.sweep();
    await this.clock.advance(duration_ms);
  }

  /** The catalog's record of a move, until it ends. */
  recordOf({ id }: ScriptedMove): Move | undefined {
    return this.moves.by_id.get(id);
  }

  reportOf({ id }: ScriptedMove) {
    return this.driver.reports().find(({ move }) => move?.id === id);
  }

  async #answer(method: string, { queue_uid, queue_id }: CopyAddress, request: Request): Promise<CopyStatus> {
    const script = this.#scripts.find(({ id }) => id === queue_uid);
    if (script === undefined) throw new Error(`no move has the queue ${queue_uid}`);
    const is_upload = method === 'CopyPartition';
    const copy = queue_id === SOURCE_NUMBER ? 'source' : 'target';
    script.calls.push(is_upload ? 'upload' : `${copy} ${request.command?.step ?? 'status'}`);
    if (is_upload) script.may_freeze = request.may_freeze === true;
    await sleep(this.clock, is_upload ? script.upload_ms : 1);
    const answer = is_upload ? script.upload : script[copy];
    if (answer instanceof Error) throw answer;
    return complete('CopyStatus', answer);
  }
}
