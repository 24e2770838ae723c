/**
 * Before a replica installs a checkpoint from a peer, `PendingInstall` fetches the log entries that the checkpoint
 * needs. Meanwhile the replica's Paxos core keeps accepting values. These tests check that the fetched entries never
 * erase such a vote (an accepted value and its ballot).
 */
import test, { type ExecutionContext } from 'ava';
import { encodeConfigurations } from '../../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore } from '../../../src/ts/paxos/checkpoint/store.js';
import { ballotFrom } from '../../../src/ts/paxos/core/ballot.js';
import type { AcceptedEntry } from '../../../src/ts/paxos/core/types.js';
import { batchValue } from '../../../src/ts/paxos/core/value.js';
import { PendingInstall } from '../../../src/ts/paxos/state_transfer/pending_install.js';
import { type Gap, recordOf, restoreGroup } from '../../../src/ts/paxos/storage/records.js';
import type { LogEngine } from '../../../src/ts/wal/engine.js';
import { untilFound } from '../../support/waiting.js';
import { append, folderInMemory, open } from '../../wal/fixture.js';
import { INITIAL_CONFIGURATION, INITIAL_GROUP_STATE } from '../bootstrap/initial_state.js';

const GROUP = 0;
const OLD_BALLOT = ballotFrom(257);
const NEW_BALLOT = ballotFrom(514);
/** The last instance that the received checkpoint covers. */
const CHECKPOINT_INSTANCE = 12;

function valueAt(instance: number, origin = NEW_BALLOT): Uint8Array {
  return batchValue(origin, [[Buffer.from(`value ${instance} of ${origin}`)]]);
}

function chosen(from: number, through: number): AcceptedEntry[] {
  return Array.from({ length: through + 1 - from }, (_, i) => {
    return { instance: from + i, ballot: NEW_BALLOT, value: valueAt(from + i) };
  });
}

/**
 * A replica that has applied instances 1 to 4, and receives a checkpoint at instance 12 that needs the entries from 3
 * on. It also stands in for the Paxos core.
 */
class Replica {
  applied_through = 4;
  get chosen_through(): number {
    return this.applied_through;
  }
  /** Accepted values that are not applied yet. */
  readonly accepted = new Map<number, Pick<AcceptedEntry, 'ballot' | 'value'>>();
  readonly requests: [number, number][] = [];
  readonly gaps: Gap[] = [];
  readonly log: LogEngine;
  readonly install: PendingInstall;
  progress = 0;

  private constructor(log: LogEngine) {
    this.log = log;
    this.install = new PendingInstall({
      log,
      group: GROUP,
      core: this,
      // `first_needed` is the oldest log entry that the state machine rereads after a restore.
      first_needed: 3,
      instance: CHECKPOINT_INSTANCE,
      monotonic_ms: () => 0,
      fetch: (from, through) => this.requests.push([from, through]),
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
    for (let instance = 1; instance <= 4; instance += 1) await replica.write(instance, instance - 1, NEW_BALLOT);
    await replica.write(5, 4, NEW_BALLOT);
    replica.accepted.set(5, { ballot: NEW_BALLOT, value: valueAt(5) });
    return replica;
  }

  entryAt(instance: number): Pick<AcceptedEntry, 'ballot' | 'value'> | null {
    return this.accepted.get(instance) ?? null;
  }

  entriesWithin(from: number, through: number): number[] {
    return [...this.accepted.keys()].filter((instance) => from <= instance && instance <= through);
  }

  /** Accepts a value durably. */
  async accept(instance: number, ballot = OLD_BALLOT): Promise<void> {
    await this.write(instance, this.applied_through, ballot);
    this.accepted.set(instance, { ballot, value: valueAt(instance, ballot) });
  }

  write(instance: number, chosen_through: number, ballot: typeof OLD_BALLOT): Promise<void> {
    const value = valueAt(instance, ballot);
    return append(this.log, recordOf(GROUP, { type: 'entry', instance, ballot, chosen_through, value }));
  }

  /** Waits for a fetch that starts at `from`, and answers it. */
  async answer(from: number, through: number): Promise<void> {
    await untilFound('the entries are requested', () => this.requests.find(([first]) => first === from));
    if (!this.install.intercept({ type: 'learn', entries: chosen(from, through) }, 0))
      throw new Error('the reply was not intercepted');
  }

  /**
   * Simulates a restart. Returns the accepted entries that the replica recovers, and the range of entries that its
   * checkpoint still lacks, if any. `own_through` is the last instance that the replica applied itself, which is stored
   * with the received checkpoint. Pass null for a crash before that checkpoint is written.
   */
  async restart(own_through: number | null): Promise<{ entries: readonly AcceptedEntry[]; gap: Gap | null }> {
    const checkpoints = new CheckpointStore(this.log);
    if (own_through !== null) {
      await checkpoints.write(GROUP, {
        instance: CHECKPOINT_INSTANCE,
        chain: 0, // The checksum of the applied values, which these tests do not compare.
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

test('keeps accepted values and their ballots until the chosen values are written', async (t) => {
  const replica = await Replica.start(t);
  await replica.accept(8);
  const complete = replica.install.fetchMissing();
  await replica.answer(5, CHECKPOINT_INSTANCE);
  t.true(await complete);
  t.deepEqual(replica.gaps, [{ from: 5, through: CHECKPOINT_INSTANCE }]);
  // After a crash here, the replica reports its own votes and none of the fetched entries.
  const votes = (await replica.restart(null)).entries;
  t.deepEqual(
    votes.map(({ instance, ballot }) => [instance, ballot]),
    [
      [5, NEW_BALLOT],
      [8, OLD_BALLOT],
    ],
  );
  t.true(replica.install.isStillComplete());
  await replica.install.writeChosen();
  // After a crash here, instance 8 holds the chosen value instead of the accepted one.
  const after = (await replica.restart(null)).entries.filter(({ instance }) => instance > replica.applied_through);
  t.deepEqual(
    after.map(({ instance, ballot, value }) => [instance, ballot, Buffer.from(value).toString()]),
    [
      [5, NEW_BALLOT, Buffer.from(valueAt(5)).toString()],
      [8, NEW_BALLOT, Buffer.from(valueAt(8)).toString()],
    ],
  );
  t.is((await replica.restart(replica.applied_through)).gap, null, 'no entry of the checkpoint is missing');
});

test('does not overwrite a vote that the core applied during the fetch', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.install.fetchMissing();
  await untilFound('a fetch is sent', () => replica.requests[0]);
  // The core catches up by itself: its values for 5 to 7 are chosen and applied, so it drops them from memory.
  for (const instance of [6, 7]) await replica.accept(instance, NEW_BALLOT);
  replica.applied_through = 7;
  replica.accepted.clear();
  await replica.answer(5, CHECKPOINT_INSTANCE);
  t.true(await complete);
  const votes = (await replica.restart(null)).entries;
  t.deepEqual(
    votes.map(({ instance }) => instance),
    [5, 6, 7],
    'promises must still report these votes, because the values may have been chosen with them',
  );
  t.is((await replica.restart(replica.applied_through)).gap, null);
});

test('does not fetch entries again that were fetched before a restart', async (t) => {
  const replica = await Replica.start(t);
  await append(
    replica.log,
    ...chosen(7, 9).map(({ instance, ballot, value }) =>
      recordOf(GROUP, { type: 'entry', instance, ballot, chosen_through: instance + 1, value }),
    ),
  );
  const complete = replica.install.fetchMissing();
  await replica.answer(5, 6);
  await replica.answer(10, CHECKPOINT_INSTANCE);
  t.true(await complete);
  t.deepEqual(replica.requests, [
    [5, 6],
    [10, CHECKPOINT_INSTANCE],
  ]);
});

test('fetches an instance again if the core accepts a value for it after the fetch', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.install.fetchMissing();
  await replica.answer(5, CHECKPOINT_INSTANCE);
  t.true(await complete);
  await replica.accept(11);
  t.false(replica.install.isStillComplete());
  const again = replica.install.fetchMissing();
  await replica.answer(11, 11);
  t.true(await again);
  t.true(replica.install.isStillComplete());
});

test('does not fetch entries that an interrupted install marked as chosen', async (t) => {
  const replica = await Replica.start(t);
  const written = { instance: 8, ballot: NEW_BALLOT, value: valueAt(8) };
  await append(replica.log, recordOf(GROUP, { type: 'entry', ...written, chosen_through: written.instance }));
  replica.accepted.set(written.instance, written);
  const complete = replica.install.fetchMissing();
  await replica.answer(5, 7);
  await replica.answer(9, CHECKPOINT_INSTANCE);
  t.true(await complete);
  t.true(replica.install.isStillComplete());
  await replica.install.writeChosen();
  t.is((await replica.restart(replica.applied_through)).gap, null);
});

test('intercepts late and duplicate replies, but not replies that the core needs', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.install.fetchMissing();
  await replica.answer(5, 9);
  const intercept = (entries: AcceptedEntry[]): boolean => replica.install.intercept({ type: 'learn', entries }, 0);
  t.true(intercept(chosen(7, 9)));
  t.false(intercept(chosen(5, 6)), "these entries extend the core's chosen prefix");
  t.false(intercept(chosen(CHECKPOINT_INSTANCE + 1, CHECKPOINT_INSTANCE + 2)));
  t.false(intercept([]));
  t.is(replica.progress, 1);
  await replica.answer(10, CHECKPOINT_INSTANCE);
  t.true(await complete);
});

test('is cancelled when the group catches up by itself, and by close', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.install.fetchMissing();
  await untilFound('a fetch is sent', () => replica.requests[0]);
  replica.applied_through = CHECKPOINT_INSTANCE;
  replica.install.tick(0);
  t.false(await complete);
  const other = await Replica.start(t);
  const closed = other.install.fetchMissing();
  await untilFound('the second replica sends a fetch', () => other.requests[0]);
  other.install.close();
  t.false(await closed);
});

test('fetches nothing if it is closed while it reads the log', async (t) => {
  const replica = await Replica.start(t);
  const complete = replica.install.fetchMissing();
  replica.install.close();
  t.false(await complete);
  t.deepEqual(replica.gaps, []);
});
