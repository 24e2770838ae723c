/** The queues "orders" and "parts" in two virtual stores, and the calls of a workflow on them. */
import type { ExecutionContext } from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../../src/ts/common/queue_api/feature_levels.js';
import { decode, type JournalEntry } from '../../../../src/ts/protocol/messages.js';
import { EntryKind, entryValue, STEP_KINDS } from '../../../../src/ts/protocol/queues/workflows.js';
import { workflowsOf } from '../../../../src/ts/store/features/workflows/state/slot.js';
import type { NewQueueSettings } from '../../../../src/ts/store_client/queues/catalog/catalog_client.js';
import type { ReceivedMessage } from '../../../../src/ts/store_client/queues/receiving/received_messages.js';
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import type {
  ChildSelection,
  Continuation,
  JournalWrite,
  SpawnPart,
  StepFailure,
  Wait,
} from '../../../../src/ts/store_client/queues/workflows/workflow_client.js';
import { startVirtual } from '../../../support/virtual_store.js';
import { message, sendAll } from '../fixture.js';

export const HOUR_MS = 3_600_000;
/** The value of the failures that `fail` records. */
export const ERROR = '{"message":"refused"}';

/** The highest feature level that allows a queue with these settings. */
export function levelFor({ stable_keys }: NewQueueSettings): number {
  return stable_keys === false ? 8 : FEATURE_LEVEL_MAX;
}

/** Like `startWorkflows`, at the level at which a queue lacks stable keys unless its settings ask for them. */
export function startWorkflowsAtLevel8(
  t: ExecutionContext,
  settings?: NewQueueSettings,
  child_settings?: NewQueueSettings,
) {
  return startWorkflows(t, settings, child_settings, 8);
}

/** `settings` are those of "orders", and `child_settings` those of "parts". */
export async function startWorkflows(
  t: ExecutionContext,
  settings: NewQueueSettings = {},
  child_settings: NewQueueSettings = {},
  level = FEATURE_LEVEL_MAX,
) {
  const { cluster, clock, store, run } = startVirtual(t);
  const child_store = cluster.addStore(2);
  for (const { log } of cluster.stores) log.level = level;
  const client = cluster.connect();
  const { workflows, leases, catalog } = client;
  cluster.history_bytes_max = 2 ** 30;
  await run(catalog.createQueue('parts', { lease_ms: HOUR_MS, stores: [2], ...child_settings }));
  await run(catalog.createQueue('orders', { lease_ms: HOUR_MS, stores: [1], ...settings }));
  const poll = (queue = 'orders', options: object = {}) =>
    run(client.receive(queue, { max: 1_000, wait_ms: 100, ...options }));

  /** The calls of a handler that holds a message. */
  function handle(leased: ReceivedMessage, queue = 'orders', on_abort?: JournalWrite['on_abort']) {
    const { receipt } = leased;
    const progress = leased.steps.find(({ kind }) => kind === EntryKind.start);
    const start = progress && isSpecial(progress) ? progress : undefined;
    const steps = leased.steps.filter((each) => each.kind !== EntryKind.start || each === start);
    const write = { receipt, generation: start?.generation, on_abort };
    return {
      ...leased,
      steps,
      start,
      /** The entry `start`, even if it has only the version and the undos. */
      progress,
      /** Each entry as its kind, its name and its value. */
      entries: steps.map(describe),
      /** The next four resolve to the store's reply. */
      step: (name: string, value = '1') => run(workflows.record(queue, { name, value, ...write })),
      suspend: (wait: Omit<Wait, 'receipt'>) => run(workflows.suspend(queue, { ...write, ...wait })),
      fail: (name: string, failure: Partial<StepFailure> = {}) =>
        run(workflows.fail(queue, { name, value: ERROR, after: 'continue', ...write, ...failure })),
      invoke(name: string, rest: Partial<SpawnPart> = {}) {
        const child = { queue: 'parts', messages: [message(name)], shares_details: true, invoke: true };
        return run(workflows.spawn(queue, { name, ...child, ...write, ...rest }));
      },
      continueAsNew: (continuation: Partial<Continuation> = {}) =>
        run(workflows.continueAsNew(queue, { ...write, ...continuation })),
      journal: Object.fromEntries(steps.map(({ name, value }) => [name, value])),
      record: async (name: string, value = '1') =>
        (await run(workflows.record(queue, { name, value, ...write }))).value,
      async wait(name: string, what: Wait['for'], timeout_ms?: number) {
        const { suspended, value } = await run(workflows.suspend(queue, { name, for: what, timeout_ms, ...write }));
        return { suspended, value };
      },
      async spawn(name: string, children: number | OutgoingMessage[], rest: Partial<SpawnPart> = {}) {
        const numbered = (_: unknown, at: number) => message(String((rest.first_index ?? 0) + at));
        const messages = typeof children === 'number' ? Array.from({ length: children }, numbered) : children;
        const part = { name, queue: 'parts', messages, shares_details: true, ...write, ...rest };
        return Number((await run(workflows.spawn(queue, part))).value);
      },
      ack: (result?: string) =>
        run(leases.ack(queue, [receipt], { results: [result === undefined ? undefined : Buffer.from(result)] })),
      nack: (options: object = {}) => run(leases.nack(queue, [receipt], { delay_ms: 0, ...options })),
    };
  }

  async function next(queue = 'orders', options: object = {}) {
    const [leased] = await poll(queue, { max: 1, wait_ms: 60_000, ...options });
    if (leased === undefined) throw new Error(`queue "${queue}" has delivered nothing`);
    return handle(leased, queue);
  }

  const send = async (fields: OutgoingMessage = {}) =>
    (await run(sendAll(client, 'orders', message('order', fields))))[0] ?? '';
  // biome-ignore format: the plain names share a line.
  return {
    cluster, clock, store, child_store, client, run, poll, next, send, handle,
    /** Sends a message to "orders", and receives it. */
    begin: (fields?: OutgoingMessage) => send(fields).then(() => next()),
    /** Resolves to whether the signal is a duplicate. */
 signal: async (id: string, name: string, value = '1') => (await run(workflows.signal('orders', id, { name, value }))).duplicate,
    /** Sends a further value of a name. The value is also its id. */
    say: (id: string, name: string, value: number) =>
      run(workflows.signal('orders', id, { name, value: String(value), id: String(value) })),
    redrive: (from_step?: string) => run(client.admin.redrive('orders', 'default', { all: true, from_step })),
    details: async (id: string, queue = 'orders') => (await run(client.status.find(queue, id))).groups[0]?.details,
    /** Each listed child as its index, its outcome and its result or reason. */
    async children(id: string, selection: ChildSelection = {}) {
      const { children } = await run(workflows.listChildren('orders', id, selection));
      return children.map(({ index, outcome, result, reason }) =>
        `${index} ${outcome} ${Buffer.from(result)}${reason}`.trim(),
      );
    },
    /** The size of the workflows' state in both stores. */
    stateBytes: () =>
      cluster.stores
        .flatMap(({ state }) => [...state.values()])
        .reduce((sum, each) => sum + (workflowsOf(each)?.state_bytes ?? 0), 0),
    missLookups: (count: number) => store.missLookups(count),
    /** Restarts both stores from new checkpoints. */
    restart() {
      for (const each of cluster.stores) {
        each.checkpoint();
        each.restart();
      }
    },
  };
}

/** Whether a run starts with a generation, an abort or repeats. */
function isSpecial({ generation, abort_requested, repeats }: JournalEntry): boolean {
  return generation > 0 || abort_requested || repeats.length > 0;
}

/** An entry as its kind, its name and its value, or the outcome and the result of its child. */
export function describe(entry: JournalEntry): string {
  const { outcome, result } = decode('ChildOutcome', entry.outcome);
  return [STEP_KINDS[entry.kind], entry.name, entryValue(entry), outcome, String(Buffer.from(result))]
    .filter(Boolean)
    .join(' ');
}

/** The reply to a join that is over. */
export function joined(total: number, acknowledged: number, failed: number, timed_out = false) {
  return { suspended: false, value: JSON.stringify({ total, acknowledged, failed, timed_out }) };
}

export const SUSPENDED = { suspended: true, value: '' };
