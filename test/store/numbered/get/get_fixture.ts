import type { PhxError } from '../../../../src/ts/errors.js';
import { decode, encode, type GetRequest, type Init, type QItem } from '../../../../src/ts/protocol/messages.js';
import type { RpcCaller } from '../../../../src/ts/rpc/server/connection.js';
import type { StoreView } from '../../../../src/ts/store/host/config/store_view.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { addItems } from '../../../../src/ts/store/numbered/add/add.js';
import { Sessions } from '../../../../src/ts/store/numbered/coordination/sessions.js';
import { Takeovers } from '../../../../src/ts/store/numbered/coordination/takeovers.js';
import { type GetDependencies, type GetResult, getItems } from '../../../../src/ts/store/numbered/get/get.js';
import { LongPolls } from '../../../../src/ts/store/numbered/get/long_polls.js';
import { type ReplyBudget, singleBudget } from '../../../../src/ts/store/numbered/get/reply_budget.js';
import { NO_MARK } from '../../../../src/ts/store/numbered/reconciliation/consumer_ledger.js';
import { MemoryLog } from '../../../support/memory_log.js';
import {
  addBody,
  NO_CURSOR,
  STORE_ID,
  TEST_ADD_SETTINGS,
  TEST_REPLICAS,
  TOPIC_ID,
  testItem,
  testView,
} from '../../requests.js';

/** A client connection that a test can close. */
export class TestCaller {
  readonly #callbacks = new Set<() => void>();

  gone = false;

  onGone(callback: () => void): () => void {
    this.#callbacks.add(callback);
    return () => this.#callbacks.delete(callback);
  }

  leave(): void {
    this.gone = true;
    for (const callback of this.#callbacks) callback();
  }

  get listeners(): number {
    return this.#callbacks.size;
  }
}

/** Runs Adds and Gets against an in-memory log. They default to queue 0 and consumer group 1. */
export class GetFixture {
  readonly machine = new StoreStateMachine(1);
  readonly log = new MemoryLog(this.machine, 1, TEST_REPLICAS);
  readonly acknowledged: string[] = [];
  readonly unreadable: string[] = [];
  /** The start cursor of each Get that was reported to reconciliation. */
  readonly reconciled: number[] = [];
  readonly long_polls: LongPolls;
  readonly caller = new TestCaller();
  readonly takeovers = new Takeovers();
  readonly sessions = new Sessions();
  readonly jumps: [number, number, number][] = [];
  view: StoreView = testView();
  now_ms: () => number = () => 0;
  /** Wall clock of the store, later than the atime of all test items. */
  wall_ms = 2_000_000_000_000;

  constructor({ waits_max = 2 } = {}) {
    this.long_polls = new LongPolls({
      leads: () => this.log.mastership().role === 'master',
      waits_max,
      wait_max_ms: 60_000,
    });
    this.machine.onAppended = (queue_id) => this.long_polls.appended(queue_id);
  }

  add(...items: (string | Init<QItem>)[]): Promise<void> {
    return this.addTo(0, ...items);
  }

  async addTo(queue_id: number, ...items: (string | Init<QItem>)[]): Promise<void> {
    const body = addBody(
      queue_id,
      items.map((item) => (typeof item === 'string' ? testItem(item) : item)),
    );
    await addItems(body, { view: this.view, log: this.log, ...TEST_ADD_SETTINGS, now_ms: () => this.wall_ms });
  }

  body(changes: Init<GetRequest> = {}): Uint8Array {
    return encode('GetRequest', {
      topic_id: TOPIC_ID,
      store_id: STORE_ID,
      queue_id: 0,
      limit: 100,
      consumer_group_id: 1,
      prev_cursor_id: NO_CURSOR,
      next_cursor_id: NO_CURSOR,
      ...changes,
    });
  }

  get(changes: Init<GetRequest> = {}): ReturnType<typeof getItems> {
    return this.serve(this.body(changes));
  }

  serve(
    request: Uint8Array,
    caller: RpcCaller = this.caller,
    budget: ReplyBudget = singleBudget(this.view.items_byte_size_limit),
  ): ReturnType<typeof getItems> {
    const dependencies: GetDependencies = {
      view: this.view,
      log: this.log,
      machine: this.machine,
      long_polls: this.long_polls,
      takeovers: this.takeovers,
      sessions: this.sessions,
      wall_ms: () => this.wall_ms,
      caller,
      budget,
      now_ms: () => this.now_ms(),
      onAcknowledged: (group, queue_id, consumer_group) =>
        this.acknowledged.push(`${group} ${queue_id} ${consumer_group}`),
      onJumped: (_queue, consumer_group, from, to) => this.jumps.push([consumer_group, from, to]),
      onDelivered: (_queue, _consumer_group, start) => this.reconciled.push(start.next),
      markOf: () => NO_MARK,
      onUnreadable: (_queue, error: PhxError) => this.unreadable.push(error.code),
    };
    return getItems(decode('GetRequest', request), dependencies);
  }

  async got(changes: Init<GetRequest> = {}): Promise<GetResult> {
    const answer = await this.get(changes);
    if (!('items' in answer)) throw new Error(`refused with ${answer.code}`);
    return answer;
  }
}

export function texts({ frames }: Pick<GetResult, 'frames'>): string[] {
  const { items } = decode('GetResponse', Buffer.concat(frames));
  return items.map(({ buffer }) => Buffer.from(buffer).toString());
}
