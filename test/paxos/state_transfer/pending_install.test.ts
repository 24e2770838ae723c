/** What a checkpoint needs is fetched while the group goes on: nothing that was accepted may be forgotten on the way. */
import test, { type ExecutionContext } from 'ava';
import { encodeConfigurations } from '../../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import type { AcceptedEntry } from '../../../src/ts/paxos/core/types.js';
import { batchValue } from '../../../src/ts/paxos/core/value.js';
import { Arrival } from '../../../src/ts/paxos/state_transfer/pending_install.js';
import { type Gap, recordOf, restoreGroup } from '../../../src/ts/paxos/storage/records.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { untilFound } from '../../support/patience.js';
import { append, folderInMemory, open } from '../../wal/fixture.js';
import { INITIAL_CONFIGURATION, INITIAL_GROUP_STATE } from '../bootstrap/initial_state.js';

const GROUP = 0;
const OLD = ballotFrom(257);
const NEW = ballotFrom(514);
const THROUGH = 12;

function valueAt(instance: number, origin = NEW): Uint8Array {
  return batchValue(origin, [[Buffer.from(`value ${instance} of ${origin}`)]]);
}

function chosen(from: number, through: number): AcceptedEntry[] {
  return Array.from({ length: through + 1 - from }, (_, i) => {
    return { instance: from + i, ballot: NEW, value: valueAt(from + i) };
  });
}

/** A replica that has applied 1 to 4, and gets a checkpoint of instance 12 that needs the instances from 3 on. */
class Replica {
  applied_through = 4;
  get chosen_through(): number {
    return this.applied_through;
  }
  /** What it accepted above. */
  readonly accepted = new Map<number, Pick<AcceptedEntry, 'ballot' | 'value'>>();
  readonly asked: [number, number][] = [];
  readonly gaps: Gap[] = [];
  readonly log: LogEngine;
  readonly arrival: Arrival;
  progress = 0;

  private constructor(log: LogEngine) {
    this.log = log;
    this.arrival = new Arrival({
      log,
      group: GROUP,
      core: this,
      first_needed: 3,
      instance: THROUGH,
      monotonic_ms: () => 0,
      ask: (from, through) => this.asked.push([from, through]),
      onGap: (gap) => this.gaps.push(gap),
      onProgress: () => {
        this.progress += 1;
      },
      onFailure: (error) => {
        throw error;
      },
    });
  }

  static async start(t: ExecutionContext): Promise<Replica> {
    const replica = new Replica(await open(t, 'portable', folderInMemory(t)));
    for (let instance = 1; instance <= 4; instance += 1) await replica.write(instance, instance - 1, NEW);
    await replica.write(5, 4, NEW);
    replica.accepted.set(5, { ballot: NEW, value: valueAt(5) });
    return replica;
  }

  held(instance: number): Pick<AcceptedEntry, 'ballot' | 'value'> | null {
    return this.accepted.get(instance) ?? null;
  }

  heldWithin(from: number, through: number): number[] {
    return [...this.accepted.keys()].filter((instance) => from <= instance && instance <= through);
  }

  /** Accepts a value; it is durable. */
  async accept(instance: number, ballot = OLD): Promise<void> {
    await this.write(instance, this.applied_through, ballot);
    this.accepted.set(instance, { ballot, value: valueAt(instance, ballot) });
  }

  write(instance: number, chosen_through: number, ballot: typeof OLD): Promise<void> {
    const value = valueAt(instance, ballot);
    return append(this.log, recordOf(GROUP, { type: 'entry', instance, ballot, chosen_through, value }));
  }

  /** Somebody answers what is asked for. */
  async answer(from: number, through: number): Promise<void> {
    await untilFound('these entries are asked for', () => this.asked.find(([first]) => first === from));
    if (!this.arrival.takes({ type: 'learn', entries: chosen(from, through) }, 0)) throw new Error('not taken');
  }

  /** What a restart finds: what counts as accepted, and what is missing below a checkpoint if it is written now. */
  async restart(own_through: number | null): Promise<{ entries: readonly AcceptedEntry[]; gap: Gap | null }> {
    const checkpoints = new CheckpointStore(this.log);
    if (own_through !== null) {
      await checkpoints.write(GROUP, {
        instance: THROUGH,
        chain: 0,
        first_needed: 3,
        first_retained: 3,
        own_through,
        configurations: encodeConfigurations([INITIAL_CONFIGURATION]),
        state: [Buffer.from('state')],
        retention: [],
      });
    }
    const nothing = { restore: () => {}, reindex: () => {}, restored: () => {}, apply: () => {} };
    const { core, gap } = await restoreGroup(this.log, checkpoints, GROUP, INITIAL_GROUP_STATE, nothing);
    return { entries: core.entries, gap };
  }
}

test('what was accepted here counts with its ballot until the checkpoint is there, whatever was fetched', async (t) => {
  const replica = await Replica.start(t);
  await replica.accept(8);
  const complete = replica.arrival.complete();
  await replica.answer(5, THROUGH);
  t.true(await complete);
  t.deepEqual(replica.gaps, [{ from: 5, through: THROUGH }]);
  // A crash here: the own acceptances are all there is to be told of, and what was fetched need not be fetched again.
  const told = (await replica.restart(null)).entries;
  t.deepEqual(
    told.map(({ instance, ballot }) => [instance, ballot]),
    [
      [5, NEW],
      [8, OLD],
    ],
  );
  t.true(replica.arrival.isStillComplete());
  await replica.arrival.writeChosen();
  // And one here: 8 was never chosen with that value.
  const after = (await replica.restart(null)).entries.filter(({ instance }) => instance > replica.applied_through);
  t.deepEqual(
    after.map(({ instance, ballot, value }) => [instance, ballot, Buffer.from(value).toString()]),
    [
      [5, NEW, Buffer.from(valueAt(5)).toString()],
      [8, NEW, Buffer.from(valueAt(8)).toString()],
    ],
  );
  t.is((await replica.restart(replica.applied_through)).gap, null, 'the checkpoint has all that it needs');
});

test('an acceptance that the core has applied meanwhile stays what it is', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.arrival.complete();
  await untilFound('it asks', () => replica.asked[0]);
  // The core gets on by itself: what it accepted at 5 to 7 is chosen, and it holds nothing of that any more.
  for (const instance of [6, 7]) await replica.accept(instance, NEW);
  replica.applied_through = 7;
  replica.accepted.clear();
  await replica.answer(5, THROUGH);
  t.true(await complete);
  const told = (await replica.restart(null)).entries;
  t.deepEqual(
    told.map(({ instance }) => instance),
    [5, 6, 7],
    'what it promises tells of them: they may be part of the majority that chose',
  );
  t.is((await replica.restart(replica.applied_through)).gap, null);
});

test('what was fetched before a restart is not fetched again', async (t) => {
  const replica = await Replica.start(t);
  await append(
    replica.log,
    ...chosen(7, 9).map(({ instance, ballot, value }) =>
      recordOf(GROUP, { type: 'entry', instance, ballot, chosen_through: instance + 1, value }),
    ),
  );
  const complete = replica.arrival.complete();
  await replica.answer(5, 6);
  await replica.answer(10, THROUGH);
  t.true(await complete);
  t.deepEqual(replica.asked, [
    [5, 6],
    [10, THROUGH],
  ]);
});

test('what is accepted after it was fetched is fetched once more', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.arrival.complete();
  await replica.answer(5, THROUGH);
  t.true(await complete);
  await replica.accept(11);
  t.false(replica.arrival.isStillComplete());
  const again = replica.arrival.complete();
  await replica.answer(11, 11);
  t.true(await again);
  t.true(replica.arrival.isStillComplete());
});

test('what was written as chosen for a checkpoint that never was counts as chosen', async (t) => {
  const replica = await Replica.start(t);
  const written = { instance: 8, ballot: NEW, value: valueAt(8) };
  await append(replica.log, recordOf(GROUP, { type: 'entry', ...written, chosen_through: written.instance }));
  replica.accepted.set(written.instance, written);
  const complete = replica.arrival.complete();
  await replica.answer(5, 7);
  await replica.answer(9, THROUGH);
  t.true(await complete);
  t.true(replica.arrival.isStillComplete());
  await replica.arrival.writeChosen();
  t.is((await replica.restart(replica.applied_through)).gap, null);
});

test('what comes late or twice is kept from the core, what the core asked for is not', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.arrival.complete();
  await replica.answer(5, 9);
  const takes = (entries: AcceptedEntry[]): boolean => replica.arrival.takes({ type: 'learn', entries }, 0);
  t.true(takes(chosen(7, 9)));
  t.false(takes(chosen(5, 6)), 'the next ones for the core');
  t.false(takes(chosen(THROUGH + 1, THROUGH + 2)));
  t.false(takes([]));
  t.is(replica.progress, 1);
  await replica.answer(10, THROUGH);
  t.true(await complete);
});

test('it is given up when the group has come as far by itself, or on request', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.arrival.complete();
  await untilFound('it asks', () => replica.asked[0]);
  replica.applied_through = THROUGH;
  replica.arrival.tick(0);
  t.false(await complete);
  const other = await Replica.start(t);
  const closed = other.arrival.complete();
  await untilFound('the other one asks', () => other.asked[0]);
  other.arrival.close();
  t.false(await closed);
});
